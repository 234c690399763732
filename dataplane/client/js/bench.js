// Compares the CPU time of the client with that of bare fetch, and fails if it is more than 1.2 times as high:
//
//     node dataplane/client/js/bench.js http://127.0.0.1:7070
//
// It writes keys below bench/ at that node. Each side has a process of its own, which pays for its own garbage. The two
// alternate in short rounds, so that both meet the same conditions.
import { fork } from "node:child_process";
import { once } from "node:events";
import { Holdfast } from "./holdfast.js";

const MAX_RATIO = 1.2;
const WARM_UP_ROUNDS = 40;
const ROUNDS = 40;

const [node, caseName, side] = process.argv.slice(2);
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

/** Runs a round for each message, and responds with the microseconds of CPU time that this process has used so far. */
function serveRounds() {
  process.on("message", async () => {
    for (let i = 0; i < cases[caseName].calls; i++) await cases[caseName][side]();
    const { user, system } = process.cpuUsage();
    process.send(user + system);
  });
}

/** Returns the CPU time of one call with bare fetch, and with the client. */
async function compare(name) {
  const children = ["bare", "client"].map((which) => fork(import.meta.filename, [node, name, which]));
  async function run(rounds) {
    const times = [];
    for (let round = 0; round < rounds; round++) {
      for (const [i, child] of children.entries()) {
        child.send("run");
        [times[i]] = await once(child, "message");
      }
    }
    return times;
  }

  const before = await run(WARM_UP_ROUNDS);
  const after = await run(ROUNDS);
  for (const child of children) child.kill();
  return after.map((time, i) => (time - before[i]) / ROUNDS / cases[name].calls);
}

if (side) {
  serveRounds();
} else {
  await store.batch(Array.from({ length: 1000 }, (_, i) => ({ op: "put", key: `bench/${i}`, value })));
  for (const name of Object.keys(cases)) {
    const [bare, client] = await compare(name);
    console.log(`${name}: fetch ${bare.toFixed()} µs, client ${client.toFixed()} µs, ${(client / bare).toFixed(2)} times`);
    if (client / bare > MAX_RATIO) process.exitCode = 1;
  }
}
