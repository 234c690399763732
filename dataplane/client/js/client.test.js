// Tests of holdfast.js that require no npm package. TestJavaScriptClient runs them with the URL of a node.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { escapeSubject, Holdfast } from "./holdfast.js";

const node = process.argv[2];
const store = new Holdfast([node]);
const text = async (key) => (await store.get(key))?.text();

/** Returns the URLs of a proxy that handles its nth request with the nth step. The last step repeats. */
async function proxy(t, ...steps) {
  const server = http.createServer((...exchange) => (steps.length > 1 ? steps.shift() : steps[0])(...exchange));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return [`http://127.0.0.1:${server.address().port}`];
}

async function forward(request, chunks = request) {
  const { authorization, ...headers } = request.headers;
  const upstream = http.request(node + request.url, { method: request.method, headers, agent: false });
  const replied = new Promise((resolve, fail) => upstream.on("response", resolve).on("error", fail));
  for await (const chunk of chunks) upstream.write(chunk);
  upstream.end();
  return replied;
}

async function pass(request, response) {
  const reply = await forward(request);
  reply.pipe(response.writeHead(reply.statusCode, reply.headers));
  response.on("close", () => reply.destroy());
}

async function truncate(request, response) {
  const reply = (await forward(request)).resume();
  response.writeHead(reply.statusCode, reply.headers).write("{", () => response.destroy());
}

async function* atOneMegabit(chunks) {
  for await (const chunk of chunks) yield await sleep(chunk.length / 125, chunk);
}

async function throttle(request, response) {
  const reply = await forward(request, atOneMegabit(request));
  response.writeHead(reply.statusCode, reply.headers);
  for await (const chunk of atOneMegabit(reply)) response.write(chunk);
  response.end();
}

const hang = () => {};
const reject = (status, headers) => (_, response) => response.writeHead(status, { "Holdfast-Node": "n1", ...headers }).end();
const increment = (key) => ({ then: [{ op: "increment", key, delta: 1 }] });

describe("a client", { concurrency: true }, () => {
  it("honours conditions and TTLs", async () => {
    const key = "lock/../ ?#%+ü";
    const first = await store.put(key, "a", { ifAbsent: true, ttl: "1h" });
    assert.equal(await store.put(key, "b", { ifAbsent: true }), null);
    const second = await store.put(key, "", { ifMatch: first, keepTTL: true });
    assert.ok((await store.get(key)).headers.has("Holdfast-Expires-In"));
    assert.equal(await store.delete(key, { ifMatch: first }), false);

    const third = await store.setTTL(key, "none", { ifMatch: second });
    assert.ok(!(await store.get(key)).headers.has("Holdfast-Expires-In"));
    assert.equal(await store.delete(key, { ifMatch: third }), true);
    assert.equal(await store.get(key), null);
    assert.equal(await store.setTTL(key, "1h"), null);
  });

  it("rejects arguments that fetch would garble or ignore", async () => {
    for (const args of [["k", {}], ["k"], ["..", "v"], [undefined, "v"], ["k", "v", { etag: "x" }]]) {
      await assert.rejects(store.put(...args), TypeError);
    }
  });

  it("never turns a missing ETag into an unconditional write", async () => {
    const etag = await store.put("guarded", "theirs");
    class Inherited {
      get ifMatch() {}
    }
    const missing = [{ ifMatch: undefined }, { ifMatch: null }, { ifMatch: "" }, new Inherited()];
    const misplaced = [etag, Promise.resolve({ ifMatch: etag }), new Headers({ "If-Match": etag })];
    for (const options of [...missing, ...misplaced]) {
      await assert.rejects(store.put("guarded", "mine", options), TypeError);
      await assert.rejects(store.setTTL("guarded", "1s", options), TypeError);
      await assert.rejects(store.delete("guarded", options), TypeError);
    }

    const checks = [{ key: "guarded", exists: true, etag: undefined }];
    await assert.rejects(store.transact({ checks, then: [{ op: "delete", key: "guarded" }] }), TypeError);
    await assert.rejects(store.request("DELETE", "guarded", { headers: { "If-Match": undefined } }), { status: 400 });
    assert.equal((await store.get("guarded")).headers.get("ETag"), etag);
  });

  it("rejects every option that a call does not take", async () => {
    const conditions = ["ifMatch", "ifAbsent"];
    const calls = [
      [(options) => store.get("k", options), []],
      [(options) => store.put("k", "v", options), [...conditions, "ttl", "keepTTL", "contentType"]],
      [(options) => store.setTTL("k", "1s", options), conditions],
      [(options) => store.delete("k", options), conditions],
      [(options) => store.request("DELETE", "k", options), ["headers", "query", "body"]],
      [(options) => store.list("k", options).next(), ["values", "after", "pageSize", "perKey"]],
      [(options) => store.transact(increment("k"), options), []],
      [(options) => store.watch("k", options).next(), []],
    ];

    const all = calls.flatMap(([, taken]) => taken);
    for (const [call, taken] of calls) {
      for (const name of all.filter((name) => !taken.includes(name))) {
        await assert.rejects(call({ [name]: "1" }), { name: "TypeError", message: new RegExp(name) }, `${call}: ${name}`);
      }
    }
    await assert.rejects(store.list(undefined).next(), TypeError);
  });

  it("explains mistakes that retries cannot fix", async (t) => {
    for (const nodes of [node, [], ["localhost:7070"]]) assert.throws(() => new Holdfast(nodes), /must be/);
    await assert.rejects(new Holdfast([node], () => ({ token: "t" })).get("k"), /must return a string/);
    await assert.rejects(new Holdfast(await proxy(t, reject(400))).put("k", new Uint8Array(25 << 20)), { status: 413 });
  });

  it("escapes subjects as the nodes do", () => {
    assert.equal(escapeSubject("a-._~|/}!'()*ü"), "a-._~%7C%2F%7D%21%27%28%29%2A%C3%BC");
  });

  it("lists all pages, even after a binary key", async () => {
    const keys = ["l +/a", "l +/b\xff", "l +/c"];
    await store.transact({ then: keys.map((key, i) => ({ op: "put", key_base64: btoa(key), value: `${i}` })) });
    const values = [];
    for await (const item of store.list("l +/", { values: true, pageSize: 1 })) values.push(item.value);
    assert.deepEqual(values, ["0", "1", "2"]);
    assert.ok((await store.list("nothing/").next()).done);
  });

  it("lists each key on its own", async (t) => {
    await store.put("own/a", "1");
    const fetched = t.mock.method(globalThis, "fetch");
    assert.equal((await store.list("own/", { perKey: true }).next()).value.key, "own/a");
    assert.equal(new URL(fetched.mock.calls[0].arguments[0]).searchParams.get("consistency"), "per_key");
  });

  it("applies a retried transaction once", async (t) => {
    const foreign = (_, response) => response.end("{}");
    const client = new Holdfast(await proxy(t, truncate, foreign, reject(503), pass));
    assert.equal((await client.transact(increment("once"))).results[0].value, "1");
    assert.equal(await text("once"), "1");
  });

  it("reports that a rejected write may have been applied", async (t) => {
    const client = new Holdfast(await proxy(t, truncate, reject(401)), "fixed");
    await assert.rejects(client.transact(increment("unknown")), { status: 401, mayBeApplied: true });
    await assert.rejects(client.transact(increment("unknown")), { status: 401, mayBeApplied: false });
  });

  it("does not report a failed condition while an earlier attempt may be applied", async (t) => {
    const after = async (status) => new Holdfast(await proxy(t, reject(status), pass));
    const stale = { ifMatch: await store.put("taken", "old") };
    await store.put("taken", "new");
    const checks = [{ key: "taken", absent: true }];
    for (const write of [
      (client) => client.put("taken", "v", { ifAbsent: true }),
      (client) => client.delete("taken", stale),
      (client) => client.setTTL("missing", "1h"),
      async (client) => (await client.transact({ checks, ...increment("n") })).succeeded,
    ]) {
      await assert.rejects(write(await after(504)), /outcome unknown/);
      assert.ok(!(await write(await after(503))));
    }

    assert.equal(await (await after(504)).get("missing"), null);
    for (const op of ["get", "delete"]) {
      assert.equal((await (await after(504)).transact({ checks, else: [{ op, key: "n" }] })).succeeded, false);
    }
  });

  it("does not send keys that nginx rejects", async () => {
    for (const key of ["a\0b", "../../..", "a//./../../../../b", "ü".repeat(513)]) {
      await assert.rejects(store.get(key), TypeError);
    }
    for (const key of ["../../a", "ü".repeat(512)]) assert.equal(await store.get(key), null);
  });

  it("abandons a silent node during another call's upload", { timeout: 60_000 }, async (t) => {
    const client = new Holdfast(await proxy(t, hang, hang, pass));
    const controller = new AbortController();
    t.after(() => controller.abort());
    const upload = client.put("stuck", new Uint8Array(2e6), { signal: controller.signal });
    assert.equal(await Promise.race([upload, client.get("missing")]), null);
  });

  it("does not wait for a distant Retry-After", async (t) => {
    const client = new Holdfast(await proxy(t, reject(429, { "Retry-After": 777 })));
    await assert.rejects(client.put("k", "v"), { status: 429, retryAfter: 777 });
  });

  it("abandons a silent node", async (t) => {
    assert.ok(await new Holdfast(await proxy(t, hang, pass)).put("silent", "v"));
  });

  it("uploads 1 MB at 1 Mbit/s", async (t) => {
    const value = randomBytes(1e6);
    await new Holdfast(await proxy(t, throttle, reject(400))).put("up", value);
    assert.ok(value.equals(Buffer.from(await (await store.get("up")).arrayBuffer())));
  });

  it("downloads 1 MB at 1 Mbit/s", async (t) => {
    await store.put("down", randomBytes(1e6));
    const response = await new Holdfast(await proxy(t, throttle, reject(400))).get("down");
    assert.equal((await response.blob()).size, 1e6);
  });

  it("renews a token once for concurrent calls", async (t) => {
    let issued = 0;
    const check = (request, response) => (request.headers.authorization === "Bearer 1" ? reject(401) : pass)(request, response);
    const client = new Holdfast(await proxy(t, check), async () => `${++issued}`);
    await Promise.all([1, 2, 3, 4].map((i) => client.put(`renewed/${i}`, "v")));
    assert.equal(issued, 2);
  });

  it("waits for the nodes to learn a new signing key", async (t) => {
    const client = new Holdfast(await proxy(t, reject(401), reject(401), reject(401), pass), () => "new");
    assert.ok(await client.put("rotated", "v"));
  });

  it("passes on the error of a token function", async () => {
    const client = new Holdfast([node], () => Promise.reject(new Error("signed out")));
    await assert.rejects(client.get("k"), /signed out/);
    await assert.rejects(client.watch("k").next(), /signed out/);
  });

  it("aborts an idle watch", async () => {
    const controller = new AbortController();
    const events = store.watch("idle/", controller);
    for (const type of ["connected", "resync", "synced"]) assert.equal((await events.next()).value.type, type);
    const next = events.next();
    controller.abort();
    await assert.rejects(next, { name: "AbortError" });
  });
});

// These tests replace the clock, so they run one at a time.
describe("a client whose device sleeps", () => {
  function wakeLater(t, ms) {
    const later = Date.now() + ms;
    t.mock.method(Date, "now", () => later);
  }

  it("does not retry after its idempotency key has expired", async (t) => {
    let issued = 0;
    const client = new Holdfast(await proxy(t, truncate, reject(401), pass), () => {
      if (++issued === 2) wakeLater(t, 600_000);
      return `${issued}`;
    });
    await assert.rejects(client.transact(increment("late")), { name: "TimeoutError" });
  });

  it("ends a watch whose new tokens are rejected too", async (t) => {
    const events = new Holdfast(await proxy(t, reject(401)), () => "wrong").watch("k");
    await events.next();
    wakeLater(t, 21_000);
    await assert.rejects(events.next(), { status: 401 });
  });
});

describe("a provider that does not respond", { timeout: 60_000 }, () => {
  it("fails the waiting calls, but not later ones", async (t) => {
    const tokens = [new Promise(hang), "second"];
    const client = new Holdfast(await proxy(t, pass), () => tokens.shift());
    const timers = t.mock.method(globalThis, "setTimeout", (expire) => void setImmediate(expire));
    const calls = [client.get("missing"), client.watch("missing").next()];
    timers.mock.restore();

    await Promise.all(calls.map((call) => assert.rejects(call, /token function has not returned/)));
    assert.equal(await client.get("missing"), null);
  });

  it("fails the example's sign-in", async (t) => {
    const deadline = new AbortController();
    t.mock.method(AbortSignal, "timeout", () => deadline.signal);
    const [endpoint] = await proxy(t, () => deadline.abort());
    globalThis.location = new URL("http://localhost/?state=s&code=c");
    globalThis.history = { replaceState() {} };
    globalThis.sessionStorage = { getItem: () => JSON.stringify({ state: "s", endpoint }), removeItem() {} };

    const { finishSignIn } = await import("../../../docs/use/shared-list/sign-in.js");
    await assert.rejects(finishSignIn(), /provider is unavailable/);
  });
});
