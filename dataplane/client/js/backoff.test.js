// Tests of the attempts and the streams of holdfast.js. They replace fetch and the clock, and so require no node.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Holdfast } from "./holdfast.js";


/**
 * Returns a client whose nth attempt ends with the nth step, and the delays between its attempts so far. The last step
 * repeats. The clock starts at 0, and jumps ahead whenever the client waits.
 */
function simulate(t, steps, { nodeCount = 1, random = 1 } = {}) {
  const nodes = Array.from({ length: nodeCount }, (_, i) => `http://n${i}`);
  t.mock.method(Math, "random", () => 0); // the client begins at the first node
  const client = new Holdfast(nodes);

  let now = 0;
  Math.random.mock.mockImplementation(() => random);
  t.mock.method(Date, "now", () => now);
  t.mock.method(globalThis, "clearTimeout", clearImmediate);
  t.mock.method(globalThis, "setTimeout", (expire, ms) =>
    setImmediate(() => {
      now += Math.round(ms);
      expire();
    }),
  );

  const delays = [];
  let lastAttempt;
  t.mock.method(globalThis, "fetch", async () => {
    if (lastAttempt !== undefined) delays.push(now - lastAttempt);
    lastAttempt = now;
    return steps[Math.min(delays.length, steps.length - 1)]();
  });
  return { client, delays };
}

/** Returns the first delays of a watch whose attempts end with the steps. */
async function watchDelays(t, count, steps) {
  const { client, delays } = simulate(t, steps);
  for await (const _ of client.watch("k")) {
    if (delays.length === count) return delays;
  }
}

const fromNode = { "Holdfast-Node": "n1" };
const dead = () => Promise.reject(new TypeError("fetch failed"));
const reply = (status, headers) => () => new Response("{}", { status, headers: { ...fromNode, ...headers } });
const line = (message) => `${JSON.stringify(message)}\n`;
const stream = (...messages) => () => new Response(messages.map(line).join(""), { headers: fromNode });
const end = (seconds, reason = "overloaded") => ({ type: "end", reason, retry_after: seconds });
const times = (count, step) => Array(count).fill(step);

const LONGEST_DELAYS = [500, 500, 1000, 2000, 4000, 5000, 5000];
const SHORTEST_DELAYS = [100, 100, 200, 400, 800, 1000, 1000];

describe("a call", () => {
  for (const [random, want] of [[0, SHORTEST_DELAYS], [1, LONGEST_DELAYS]]) {
    it(`backs off when the random number is ${random}`, async (t) => {
      const { client, delays } = simulate(t, [...times(7, reply(503)), reply(200)], { random });

      await client.get("k");
      assert.deepEqual(delays, want);
    });
  }

  it("tries every node before it backs off", async (t) => {
    const { client, delays } = simulate(t, [...times(7, dead), reply(200)], { nodeCount: 6 });

    await client.get("k");
    assert.deepEqual(delays, [500, 500, 500, 500, 500, 1000, 2000]);
  });

  it("makes its last attempt after 30 s", async (t) => {
    const { client } = simulate(t, [reply(503)]);

    await assert.rejects(client.get("k"), { status: 503 });
    assert.equal(Date.now(), 30_000);
  });

  it("gives up rather than retry before Retry-After", async (t) => {
    const { client, delays } = simulate(t, [reply(429, { "Retry-After": "20" })]);

    await assert.rejects(client.get("k"), { status: 429 });
    assert.deepEqual(delays, [20_500]);
  });
});

describe("a watch", () => {
  for (const [failure, step] of Object.entries({
    "the node is dead": dead,
    "a proxy rejects it": () => new Response("<html>", { status: 429 }),
    "the node closes the stream at once": stream(),
    "the node ends the stream at once": stream({ events: [end(0)] }),
    "a cursor arrives only with the end": stream({ events: [end(0)], cursor: "c" }),
    "the initial contents never complete": stream({ events: [{ type: "item", key: "k" }] }),
  })) {
    it(`backs off if ${failure}`, async (t) => {
      assert.deepEqual(await watchDelays(t, 7, [step]), LONGEST_DELAYS);
    });
  }

  it("retries quickly again after a cursor", async (t) => {
    const steps = [...times(4, dead), stream({ events: [], cursor: "c" }), dead];

    assert.deepEqual(await watchDelays(t, 7, steps), [500, 500, 1000, 2000, 500, 500, 1000]);
  });

  it("leaves a node that stays behind, and is more patient with the next", async (t) => {
    const { client } = simulate(t, [stream(...times(9, { events: [{ type: "bookmark", behind: [3] }] }))]);
    let now = 0;
    Date.now.mock.mockImplementation(() => now);

    const bookmarks = [];
    for await (const { type, behind } of client.watch("k")) {
      if (type === "connected" && bookmarks.push(0) === 4) break;
      if (type === "bookmark") {
        assert.deepEqual(behind, [3]);
        bookmarks[bookmarks.length - 1]++;
        now += 10_000;
      }
    }
    assert.deepEqual(bookmarks, [2, 4, 8, 0]);
  });

  it("stays at a quiet node unless most partitions are behind", async (t) => {
    const bookmark = (behind) => ({ events: [{ type: "bookmark", behind, partitions: 4 }] });
    const { client } = simulate(t, [stream(...times(9, bookmark([2, 3])), ...times(9, bookmark([1, 2, 3])))]);
    let now = 0;
    Date.now.mock.mockImplementation(() => now);

    for await (const { type } of client.watch("k")) {
      if (type === "disconnected") break;
      if (type === "bookmark") now += 10_000;
    }
    assert.equal(now, 110_000); // at the second bookmark that lists three partitions
  });

  it("stays at a node that is behind while changes arrive", async (t) => {
    const message = { events: [{ type: "put", key: "k", partition: 0, sequence: 1 }, { type: "bookmark", behind: [3] }] };
    const { client } = simulate(t, [stream(...times(9, message))]);
    let now = 0;
    Date.now.mock.mockImplementation(() => now);

    for await (const { type } of client.watch("k")) {
      if (type === "disconnected") break;
      if (type === "bookmark") now += 10_000;
    }
    assert.equal(now, 90_000);
  });

  it("waits as long as the node asks", async (t) => {
    assert.deepEqual(await watchDelays(t, 2, [stream({ events: [end(8)] })]), [8000, 8000]);
  });

  it("does not count the age limit of a stream as a failure", async (t) => {
    assert.deepEqual(await watchDelays(t, 3, [stream({ events: [end(0.05, "max-age")] })]), [50, 50, 50]);
  });
});

describe("a watch whose stream has reached its maximum age", () => {
  const aged = stream({ events: [{ type: "synced" }], cursor: "c" }, { events: [end(0.05, "max-age")] });
  const cutOff = stream(...times(9, { events: [{ type: "bookmark", behind: [0, 1, 2], partitions: 4 }] }));

  /** Returns the types of the events, and the requests, until the watch has connected three times. */
  async function follow(t, steps) {
    const { client } = simulate(t, steps, { nodeCount: 3, random: 0 });
    const types = [];
    for await (const { type } of client.watch("k")) {
      if (type === "connected" && types.filter((earlier) => earlier === type).length === 2) break;
      types.push(type);
    }
    return { types, requests: fetch.mock.calls.map(({ arguments: [url] }) => url.slice("http://".length)) };
  }

  it("skips a node that is not ready", async (t) => {
    const { requests } = await follow(t, [aged, reply(503), reply(200), stream()]);
    assert.deepEqual(requests.slice(0, 4), ["n0/v1/watch", "n1/readyz", "n2/readyz", "n2/v1/watch"]);
  });

  it("leaves a node that is cut off at its first bookmark", async (t) => {
    const { types, requests } = await follow(t, [aged, reply(200), cutOff]);
    assert.deepEqual(types.slice(-3), ["connected", "bookmark", "disconnected"]);
    assert.equal(requests.at(-1), "n0/v1/watch");
  });
});

describe("a mirror", () => {
  const put = (key, value, partition, sequence) => ({ type: "put", key, value, partition, sequence });
  const synced = { events: [{ type: "synced" }], cursor: "c" };

  /** Returns the contents of a mirror at the end of each of the streams. */
  async function contentsAfter(t, ...streams) {
    const { client } = simulate(t, [...streams, reply(403)]);
    const contents = [];
    const onConnection = ({ type }) => {
      if (type === "disconnected") contents.push([...mirror.view.values()].map(({ key, value }) => key + value).join());
    };
    const mirror = await client.mirror("", { onConnection });
    await assert.rejects(Array.fromAsync(mirror), { status: 403 });
    return contents;
  }

  it("keeps a change across streams until a message releases it", async (t) => {
    const half = { events: [put("a", "1", 5, 31), put("b", "1", 5, 31)], released: [] };
    const rest = { events: [put("c", "1", 2, 18)], released: [[5, 31], [2, 18]] };
    assert.deepEqual(await contentsAfter(t, stream(synced, half), stream(half), stream(half, rest)), ["", "", "a1,b1,c1"]);
  });

  it("applies a kept change that a node of an earlier release replays", async (t) => {
    const events = [put("a", "1", 5, 31)];
    assert.deepEqual(await contentsAfter(t, stream(synced, { events, released: [] }), stream({ events })), ["", "a1"]);
  });

  it("does not go back to a value that a stream replays", async (t) => {
    const [first, second] = [1, 2].map((n) => ({ events: [put("a", n, 5, n)] }));
    assert.deepEqual(await contentsAfter(t, stream(synced, first, second), stream(first)), ["a2", "a2"]);
  });

  it("keeps its contents until a resync is complete", async (t) => {
    const item = (key) => ({ events: [{ type: "item", key, value: "1" }] });
    const resync = { events: [{ type: "resync" }] };
    const streams = [stream(item("a"), synced), stream(resync, item("b")), stream(item("c"), synced)];
    assert.deepEqual(await contentsAfter(t, ...streams), ["a1", "a1", "c1"]);
  });
});
