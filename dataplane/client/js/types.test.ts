// This file is only type-checked. It shows that obvious code needs no assertions, and that mistakes do not compile.
import { Holdfast, HoldfastError } from "./holdfast.js";

const store = new Holdfast(["https://n1"], { token: async () => "token", timeout: 5_000 });
const cache = new Map<string, string>();

const stored = await store.get("a");
if (stored) await store.put("a", await stored.text(), { ifMatch: stored.etag });
await store.delete("a", { ifMatch: await store.put("a", "1") });
cache.set("a", await (await store.wait("a")).text());

for await (const { key, value } of store.list("a/", { values: true, reverse: true })) cache.set(key, value);
for await (const event of store.watch("a/")) {
  if (event.type === "item" || event.type === "put") cache.set(event.key, event.value);
  if (event.type === "delete") cache.delete(event.key);
  if (event.type === "disconnected") cache.set("error", event.error.message);
}

using mirror = await store.mirror("a/");
for await (const view of mirror) for (const { key, value } of view.values()) cache.set(key, value);

await store.update(["n"], ([n]) => [{ op: "put", key: "n", value: String(Number(n?.value ?? 0) + 1) }]);

await using lock = await store.lock("report");
await store
  .transact({ checks: [lock.check, { key: "n", at_least: 1 }], then: [{ op: "increment", key: "n", delta: -1n }] })
  .catch((error: unknown) => error instanceof HoldfastError && error.mayBeApplied);

// @ts-expect-error: a list has no values unless it asks for them
for await (const { key, value } of store.list("a/")) cache.set(key, value);
// @ts-expect-error: a renewal has no value
for await (const event of store.watch("a/", { renewals: true })) if (event.type === "put") cache.set(event.key, event.value);
// @ts-expect-error: a batch cannot increment
await store.batch([{ op: "increment", key: "n", delta: 1 }]);
