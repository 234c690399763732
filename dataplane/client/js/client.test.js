// Tests of holdfast.js that require no npm package. TestJavaScriptClient runs them with the URL of a node.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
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
  const { authorization: _, ...headers } = request.headers;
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

// These tests run at the same time, so none may mock a global: it would see the calls of all others.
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

  it("returns a value as a Response", async () => {
    await store.put("response", "a=1", { contentType: "application/x-www-form-urlencoded" });
    const get = () => store.get("response");

    assert.ok((await get()) instanceof Response);
    assert.equal(await new Response((await get()).body).text(), "a=1");
    assert.deepEqual(await (await get()).bytes(), new TextEncoder().encode("a=1"));
    assert.equal((await (await get()).formData()).get("a"), "1");
    assert.equal((await (await get()).blob()).type, "application/x-www-form-urlencoded");
  });

  it("stores short and long strings with the same content type", async () => {
    for (const body of ["short", "long".repeat(2000)]) {
      await store.put("typed/put", body);
      await store.request("PUT", "typed/request", { body });
      for (const key of ["typed/put", "typed/request"]) {
        assert.equal((await store.get(key)).headers.get("Content-Type"), "text/plain;charset=utf-8");
      }
    }
  });

  it("reuses its connections", async (t) => {
    const sockets = new Set();
    function count(request, response) {
      sockets.add(request.socket);
      response.writeHead(200, { "Holdfast-Node": "n1", "Content-Length": 1 }).end("v");
    }
    const client = new Holdfast(await proxy(t, count));
    for (let i = 0; i < 20; i++) await client.get("reused");
    assert.ok(sockets.size <= 2, `${sockets.size} connections`); // the last one may not be free yet at the next call
  });

  it("rejects arguments that fetch would garble or ignore", async () => {
    for (const args of [["k", {}], ["k"], ["..", "v"], [undefined, "v"], ["k", "v", { etag: "x" }]]) {
      await assert.rejects(store.put(...args), TypeError);
    }
  });

  it("never turns a missing ETag into an unconditional write", async () => {
    const etag = await store.put("guarded", "theirs");
    class Inherited {
      get ifMatch() {
        return undefined;
      }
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
    const conditions = ["ifMatch", "ifAbsent", "idempotencyKey"];
    const calls = [
      [(options) => store.get("k", options), []],
      [(options) => store.put("k", "v", options), [...conditions, "ttl", "keepTTL", "contentType"]],
      [(options) => store.setTTL("k", "1s", options), conditions],
      [(options) => store.delete("k", options), conditions],
      [(options) => store.request("DELETE", "k", options), ["headers", "query", "body"]],
      [(options) => store.list("k", options).next(), ["values", "after", "before", "reverse", "pageSize", "perKey"]],
      [(options) => store.transact(increment("k"), options), ["idempotencyKey"]],
      [(options) => store.batch([], options), []],
      [(options) => store.update([], () => [], options), []],
      [(options) => store.wait("k", "*", options), ["renewals"]],
      [(options) => store.watch("k", options).next(), ["renewals"]],
      [(options) => store.mirror("k", options), ["renewals", "onConnection"]],
      [(options) => store.lock("k", options), ["ttl", "value", "tokenTTL"]],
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

  it("does not take a wrong path for a missing key or a failed condition", async () => {
    const client = new Holdfast([`${node}/v1`]);
    const rejection = { name: "Rejection", code: "no-such-route", mayBeApplied: false };
    await assert.rejects(client.put("k", "v"), rejection);
    await assert.rejects(client.get("k"), rejection);
    await assert.rejects(client.delete("k"), rejection);
    await assert.rejects(client.wait("k"), rejection);
  });

  it("rejects a URL with a password, and does not quote it", () => {
    for (const url of ["https://ada:secret@localhost:7070", "ada:secret@localhost:7070", "https://secret@localhost:x"]) {
      assert.throws(() => new Holdfast([url]), (error) => error instanceof TypeError && !inspect(error).includes("secret"));
    }
  });

  it("adds large integers exactly or not at all", async () => {
    const add = (delta) => store.transact({ then: [{ op: "increment", key: "exact", delta }] });
    await assert.rejects(add(2 ** 60), /bigint/);
    await assert.rejects(store.transact({ checks: [{ key: "exact", at_least: -(2 ** 60) }] }), /bigint/);
    assert.equal((await add(2n ** 60n)).results[0].value, "1152921504606846976");
  });

  it("does not take a bound of null for a key", async () => {
    await store.batch(["bound/a", "unbound/a"].map((key) => ({ op: "put", key, value: "" })));
    for (const prefix of ["bound/", "unbound/"]) {
      assert.equal((await Array.fromAsync(store.list(prefix, { after: null, before: null }))).length, 1);
    }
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

  it("lists more than 1,000 keys as one snapshot", async (t) => {
    await store.batch(Array.from({ length: 1000 }, (_, i) => ({ op: "put", key: `many/${i}`, value: "" })));
    await store.put("many/last", "");
    const client = new Holdfast(await proxy(t, pass, reject(400))); // a second page would be another snapshot
    assert.equal((await Array.fromAsync(client.list("many/"))).length, 1001);
  });

  it("lists each key on its own", async (t) => {
    await store.put("own/a", "1");
    const check = (request, response) => (request.url.includes("consistency=per_key") ? pass : reject(400))(request, response);
    const client = new Holdfast(await proxy(t, check));
    assert.equal((await client.list("own/", { perKey: true }).next()).value.key, "own/a");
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
    const [url] = await proxy(t, throttle, reject(400));
    await new Holdfast([url, url]).put("up", value); // with several nodes, the first attempt has the least time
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

  it("reports an unknown outcome although the token function has failed", async (t) => {
    const tokens = ["first"];
    const client = new Holdfast(await proxy(t, truncate, reject(401)), () => tokens.pop() ?? Promise.reject(new Error("signed out")));
    await assert.rejects(client.transact(increment("signed-out")), { message: /signed out/, mayBeApplied: true });
  });

  it("rejects headers that fetch would not send", async () => {
    for (const name of ["ifMatch", "contentType", "idempotencyKey"]) {
      await assert.rejects(store.put("k", "v", { [name]: "a\nb" }), TypeError);
    }
    assert.throws(() => new Holdfast([node], "tö€ken"), TypeError);
  });

  it("keeps binary keys apart, and never writes another key in their place", async () => {
    await store.batch(["bin/\xfe", "bin/\xff"].map((key) => ({ op: "put", key_base64: btoa(key), value_base64: "/w==" })));
    const [first, second] = await Array.fromAsync(store.list("bin/", { values: true }));

    assert.notEqual(first.key, second.key);
    assert.deepEqual([first.value, first.value_base64], ["\ufffd", "/w=="]);
    await assert.rejects(store.delete(first.key), TypeError);
    await assert.rejects(store.transact({ then: [{ op: "delete", key: first.key }] }), TypeError);
  });

  it("retries only those operations of a batch that were not applied", async (t) => {
    const results = [{ status: 200 }, { status: 503 }, { status: 504, detail: "no primary" }];
    const partly = (_, response) => response.writeHead(200, { "Holdfast-Node": "n1" }).end(JSON.stringify({ results }));
    const client = new Holdfast(await proxy(t, partly, pass));

    const error = await client.batch(["a", "b", "c"].map((key) => ({ op: "put", key: `part/${key}`, value: "v" }))).catch((e) => e);
    assert.deepEqual([error.name, error.mayBeApplied], ["BatchError", true]);
    assert.deepEqual(error.results.map(({ status }) => status), [200, 200, 504]);
    assert.deepEqual(await Array.fromAsync(store.list("part/"), ({ key }) => key), ["part/b"]);
  });

  it("begins an update again after an unknown outcome only if an ETag has changed", async (t) => {
    async function updateWithConflict(key) {
      let conflicts = 1;
      return new Holdfast(await proxy(t, pass, reject(504), pass)).update([key, key], async ([entry]) => {
        if (conflicts-- > 0) await store.put(key, "theirs");
        return [{ op: "put", key, value: `${entry?.value}, mine` }];
      });
    }

    await assert.rejects(updateWithConflict("contended"), { mayBeApplied: true });
    assert.equal(await updateWithConflict("contended"), true);
    assert.equal(await text("contended"), "theirs, mine");
    assert.equal(await store.update(["contended"], () => []), false);
  });

  it("gives up on an update that always conflicts", async () => {
    const update = new Holdfast([node], { timeout: 50 }).update(["hot"], async () => {
      await store.put("hot", "theirs");
      return [{ op: "delete", key: "hot" }];
    });
    await assert.rejects(update, { status: 412, mayBeApplied: false, isRetryable: true });
  });

  it("reports renewals to a watch that asks for them", async () => {
    await store.put("renewal/a", "v");
    for await (const event of store.watch("renewal/", { renewals: true })) {
      if (event.type === "synced") await store.setTTL("renewal/a", "1h");
      if (event.type === "put") return assert.equal(event.refreshed, true);
    }
  });

  it("keeps a mirror's value after a renewal, and leaves earlier views unchanged", async () => {
    const first = await store.put("mirror/a", "v");
    using mirror = await store.mirror("mirror/");
    const views = mirror[Symbol.asyncIterator]();
    const before = (await views.next()).value;

    const second = await store.setTTL("mirror/a", "1h");
    await views.next();
    assert.deepEqual([mirror.get("mirror/a").value, mirror.get("mirror/a").etag], ["v", second]);
    assert.equal(before.get("mirror/a").etag, first);

    const next = views.next();
    mirror.close();
    assert.ok((await next).done);
  });

  it("says why a watch or a mirror cannot begin", async (t) => {
    const client = new Holdfast(await proxy(t, (_, response) => response.end("<html>")), { timeout: 50 });
    assert.match((await client.watch("k").next()).value.error.message, /status 200 from a proxy/);
    await assert.rejects(client.mirror("k"), /status 200 from a proxy/);
  });

  it("aborts the signal of a lock whose key was deleted", async () => {
    const lock = await store.lock("deleted", { ttl: "8s", tokenTTL: "1d" });
    assert.ok(Number((await store.get("{deleted}token")).headers.get("Holdfast-Expires-In")) > 86_000);

    const aborted = once(lock.signal, "abort");
    await store.delete("{deleted}lock");
    await aborted;
    assert.match(lock.signal.reason.message, /deleted or replaced/);
  });

  it("stops waiting for a lock when its signal is aborted", async () => {
    await using _ = await store.lock("busy", { ttl: "1h" });
    await assert.rejects(store.lock("{busy}", { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });
    for (const name of ["", "a{", "{}a", undefined]) await assert.rejects(store.lock(name), TypeError);
    for (const ttl of [30, "30", "999ms", "none"]) await assert.rejects(store.lock("busy", { ttl }), TypeError);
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

// These watches must connect within 2 s. On a busy machine, starting all the tests above can take longer.
describe("a client with several nodes", { concurrency: true }, () => {
  for (const [state, interval, want] of [["idle", 60_000, "disconnected"], ["receiving", 20, "synced"]]) {
    it(`lets a watch that is ${state} at a silent node yield "${want}"`, async (t) => {
      let stream;
      function trickle(_, response) {
        stream = response.writeHead(200, { "Holdfast-Node": "n1" });
        stream.flushHeaders();
        const timer = setInterval(() => stream.write(" "), interval);
        stream.on("close", () => clearInterval(timer));
      }
      const [url] = await proxy(t, trickle, hang, pass);
      const client = new Holdfast([url, url]);
      const events = client.watch("k");
      t.after(() => events.return());
      for (const type of ["connected", "resync"]) assert.equal((await events.next()).value.type, type);

      const next = events.next();
      await client.get("missing");
      stream.write('{"events":[{"type":"synced"}]}\n');
      assert.equal((await next).value.type, want);
    });
  }
});

// These tests depend on the event loop, so they run one at a time.
describe("a client that is kept waiting by a healthy node", () => {
  const conditionFails = reject(412);

  it("does not resend a write after its own event loop was blocked", async (t) => {
    function block(...exchange) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_500);
      setTimeout(conditionFails, 50, ...exchange);
    }
    const [url] = await proxy(t, block, conditionFails);
    assert.equal(await new Holdfast([url, url]).put("k", "v", { ifAbsent: true }), null);
  });

  it("does not resend the writes that the node has queued", async (t) => {
    let queue = Promise.resolve();
    function enqueue(...exchange) {
      queue = queue.then(() => sleep(200)).then(() => conditionFails(...exchange));
    }
    const [url] = await proxy(t, enqueue);
    const client = new Holdfast([url, url]);
    const writes = Array.from({ length: 18 }, () => client.put("k", "v", { ifAbsent: true }));
    assert.deepEqual(await Promise.all(writes), Array(18).fill(null));
  });

  it("still leaves a request that the node ignores while it serves others", async (t) => {
    const stalled = Promise.withResolvers();
    const [url] = await proxy(t, stalled.resolve, reject(304));
    const client = new Holdfast([url, url]);
    const call = client.get("k", { signal: AbortSignal.timeout(6_500) });
    await stalled.promise;

    const others = [];
    const traffic = setInterval(() => others.push(client.get("other")), 50);
    assert.equal(await call.finally(() => clearInterval(traffic)), null);
    await Promise.all(others);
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
    await assert.rejects(client.transact(increment("late")), { name: "HoldfastError", mayBeApplied: true });
  });

  it("knows at once that its lock may have expired", async (t) => {
    await using lock = await store.lock("sleeper", { ttl: "1m40s" });
    wakeLater(t, 80_000);

    assert.equal(lock.isHeld, false);
    assert.equal(lock.signal.reason.name, "LockLost");
  });

  it("does not take a lock whose response has come late", async (t) => {
    const late = (request, response) => {
      wakeLater(t, 80_000);
      return pass(request, response);
    };
    const client = new Holdfast(await proxy(t, pass, late, pass));

    await assert.rejects(client.tryLock("late", { ttl: "100s" }), { name: "LockLost" });
    assert.equal(await store.wait("{late}lock", "*", { signal: AbortSignal.timeout(60_000) }), null);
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
