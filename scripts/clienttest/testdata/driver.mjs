// The driver of the JavaScript client. driver_test.go describes the protocol.
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { Holdfast, HoldfastError, LockLost } from "../../../dataplane/client/js/holdfast.js";

const { HOLDFAST_TEST_NODES, HOLDFAST_TEST_TIMEOUT_MS, HOLDFAST_TEST_TOKEN_FILE } = process.env;
const store = new Holdfast(HOLDFAST_TEST_NODES.split(","), {
  token: HOLDFAST_TEST_TOKEN_FILE && (() => readFile(HOLDFAST_TEST_TOKEN_FILE, "utf8")),
  timeout: Number(HOLDFAST_TEST_TIMEOUT_MS),
});
let events, views, lock;

/** The client returns null or false where the protocol has this error. */
class Refusal extends Error {}

function refuse(name) {
  throw new Refusal(name);
}

function options({ ttl_ms, if_match, if_absent, idempotency_key, after, before, reverse, per_key, page_size }) {
  const all = {
    ttl: ttl_ms && `${ttl_ms}ms`,
    ifMatch: if_match,
    ifAbsent: if_absent,
    idempotencyKey: idempotency_key,
    perKey: per_key,
    pageSize: page_size,
    after,
    before,
    reverse,
  };
  return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
}

const valueResult = async (stored) => stored && { value: await stored.text(), etag: stored.etag };

function keepLock(acquired) {
  lock = acquired ?? refuse("locked");
  return String(lock.token);
}

const calls = {
  get: async (r) => valueResult(await store.get(r.key)),
  wait: async (r) => valueResult(await store.wait(r.key, r.etag)),
  put: async (r) => (await store.put(r.key, r.value, options(r))) ?? refuse("precondition-failed"),
  set_ttl: (r) => store.setTTL(r.key, `${r.ttl_ms}ms`),
  delete: async (r) => ((await store.delete(r.key, options(r))) ? null : refuse("precondition-failed")),
  list: (r) => Array.fromAsync(store.list(r.prefix, { ...options(r), values: true }), ({ key, value }) => ({ key, value })),

  async batch({ operations }) {
    const results = await store.batch(operations);
    return results.map(({ status, value }) => (status === 412 ? { error: "precondition-failed" } : { value }));
  },

  async transact(r) {
    const { succeeded, results } = await store.transact({ checks: r.checks, then: r.then, else: r.else }, options(r));
    return { succeeded, values: results.map(({ value }) => value) };
  },

  async update({ keys }) {
    const increment = (entry, i) => ({ op: "put", key: keys[i], value: String(Number(entry?.value ?? 0) + 1) });
    await store.update(keys, (entries) => entries.map(increment));
  },

  watch({ prefix }) {
    events = store.watch(prefix);
  },

  async next_event() {
    for (;;) {
      const { type, key, value } = (await events.next()).value;
      if (["item", "synced", "put", "delete", "resync"].includes(type)) return { type, key, value };
    }
  },

  async mirror({ prefix }) {
    views = (await store.mirror(prefix))[Symbol.asyncIterator]();
  },

  async next_view() {
    const view = (await views.next()).value;
    return Object.fromEntries(view.values().map(({ key, value }) => [key, value]));
  },

  lock: async (r) => keepLock(await store.lock(r.name, { ...options(r), value: r.value })),
  try_lock: async (r) => keepLock(await store.tryLock(r.name, { ...options(r), value: r.value })),
  is_held: () => lock.isHeld,
  unlock: () => lock.release(),

  async lock_owner({ name }) {
    const owner = await store.lockOwner(name);
    return owner && { value: owner.value, token: String(owner.token) };
  },

  async put_locked({ key, value }) {
    return (await store.transact({ checks: [lock.check], then: [{ op: "put", key, value }] })).succeeded;
  },
};

function errorName(error) {
  if (error instanceof Refusal) return error.message;
  if (error instanceof LockLost) return "lock-lost";
  if (error instanceof HoldfastError) return error.mayBeApplied ? "outcome-unknown" : "not-applied";
  return "other";
}

const respond = (response) => console.log(JSON.stringify(response));

respond({ result: null });
for await (const line of createInterface(process.stdin)) {
  const request = JSON.parse(line);
  try {
    respond({ result: (await calls[request.op](request)) ?? null });
  } catch (error) {
    respond({ error: errorName(error), code: error.code, message: error.message });
  }
}
process.exit();
