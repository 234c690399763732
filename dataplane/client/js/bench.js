// Compares the CPU time of the client with that of bare fetch, and fails if it is more than 1.2 times as high:
//
//     node dataplane/client/js/bench.js http://127.0.0.1:7070
//
// It writes keys below bench/ at that node. The two alternate in short rounds, so that both meet the same conditions.
import { Holdfast } from "./holdfast.js";

const MAX_RATIO = 1.2;
const WARM_UP_ROUNDS = 15;
const ROUNDS = 40;

const [node] = process.argv.slice(2);
const store = new Holdfast([node]);
const value = "v".repeat(100);

const cases = {
  get: {
    calls: 200,
    bare: async () => (await fetch(`${node}/v1/kv/bench%2F0`)).text(),
    client: async () => (await store.get("bench/0")).text(),
  },
  put: {
    calls: 50,
    bare: async () => (await fetch(`${node}/v1/kv/bench%2F0`, { method: "PUT", body: value })).text(),
    client: () => store.put("bench/0", value),
  },
  "list of 1,000 keys": {
    calls: 10,
    async bare() {
      const keys = [];
      const page = await (await fetch(`${node}/v1/kv?prefix=bench%2F&values=true`)).json();
      for (const { key } of page.items) keys.push(key);
    },
    async client() {
      const keys = [];
      for await (const { key } of store.list("bench/", { values: true })) keys.push(key);
    },
  },
};

/** Returns the CPU time of one call in microseconds, including that of the garbage collector's threads. */
async function measure(call, count) {
  const start = process.cpuUsage();
  for (let i = 0; i < count; i++) await call();
  const { user, system } = process.cpuUsage(start);
  return (user + system) / count;
}

await store.batch(Array.from({ length: 1000 }, (_, i) => ({ op: "put", key: `bench/${i}`, value })));
for (const [name, { calls, bare, client }] of Object.entries(cases)) {
  let [bareTime, clientTime] = [0, 0];
  for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
    if (round === 0) [bareTime, clientTime] = [0, 0];
    bareTime += (await measure(bare, calls)) / ROUNDS;
    clientTime += (await measure(client, calls)) / ROUNDS;
  }

  const ratio = clientTime / bareTime;
  console.log(`${name}: fetch ${bareTime.toFixed()} µs, client ${clientTime.toFixed()} µs, ${ratio.toFixed(2)} times`);
  if (ratio > MAX_RATIO) process.exitCode = 1;
}
