// TestTypeScriptClients compiles and runs this file. It uses two clients generated from openapi.yaml, and holdfast.d.ts.
import createClient from "openapi-fetch";
import * as api from "./generated/index.js";
import type { paths } from "./schema.js";
import { escapeSubject, Holdfast, Rejection } from "@holdfast-io/client";

declare const process: { argv: string[]; exit(): never };
const baseUrl = process.argv[2];
const options = { baseUrl, throwOnError: true } as const;
const store = new Holdfast([baseUrl]);

function expect<T>(got: T, want: T) {
  const [gotText, wantText] = [got, want].map((value) => JSON.stringify(value));
  if (gotText !== wantText) throw new Error(`got ${gotText}, want ${wantText}`);
}

const bytesOf = async (body: Blob | Response) => [...new Uint8Array(await body.arrayBuffer())];

const values = {
  text: new Blob(["grüße"], { type: "text/plain" }),
  json: new Blob(['{ "a": 1 }'], { type: "application/json" }),
  bytes: new Blob([Uint8Array.from({ length: 256 }, (_, i) => i)], { type: "application/octet-stream" }),
  file: new File(["\x89PNG"], "a.png", { type: "image/png" }),
  empty: new Blob([], { type: "text/plain" }),
};
for (const [name, body] of Object.entries(values)) {
  const path = { key: `a/${name} ?#%` };
  await api.putValue({ ...options, path, body, headers: { "Content-Type": body.type } });

  const stored = (await store.get(path.key))!;
  expect(stored.headers.get("Content-Type"), body.type);
  expect(await bytesOf(stored), await bytesOf(body));
  const { data } = await api.getValue({ ...options, path, parseAs: "blob" });
  expect(await bytesOf(data), await bytesOf(body));
}

// Callers without a type checker also pass strings and byte arrays.
for (const body of ["hi", new TextEncoder().encode("hi"), new Blob(["hi"])]) {
  await api.putValue({ ...options, path: { key: "untyped" }, body: body as Blob });
  expect(await (await store.get("untyped"))?.text(), "hi");
}

const increment = { op: "increment", key: "n", delta: 2 } as const;
expect((await api.runTransaction({ ...options, body: { then: [increment] } })).data.results[0].value, "2");
expect((await store.transact({ checks: [{ key: "n", value: "2" }], then: [increment] })).results[0].value, "4");
const batch = await api.runBatch({ ...options, body: { operations: [{ op: "get", key: "n" }] } });
expect(batch.data.results[0].value, "4");
expect((await api.listKeys({ ...options, query: { prefix: "a/" } })).data.items.length, 5);

// openapi-fetch types an error as the union of all error bodies, so error.code compiles only if each is a problem.
const fetcher = createClient<paths>({ baseUrl });
const absent = await fetcher.GET("/v1/kv/{key}", { params: { path: { key: "absent" } } });
expect(absent.error?.code, "key-not-found");
const created = await fetcher.PUT("/v1/kv/{key}", {
  params: { path: { key: "fetched" } },
  body: "hi",
  bodySerializer: (body) => body,
  headers: { "Content-Type": "text/plain" },
});
expect(created.error?.code, undefined);
const fetched = await fetcher.GET("/v1/kv/{key}", { params: { path: { key: "fetched" } }, parseAs: "text" });
expect(fetched.data, "hi");
const page = await fetcher.GET("/v1/kv", { params: { query: { prefix: "a/empty", values: true } } });
expect(page.data?.items.map((item) => item.value), [""]);
const rejected = await fetcher.POST("/v1/txn", { body: { then: [{ op: "touch", key: "n" }] } });
expect(rejected.error?.code, "bad-operation");

const key = `users/{${escapeSubject("a|b")}}/`;
const etag = await store.put(key, new Uint8Array(3), { ttl: "1h", ifAbsent: true });
expect((await store.list(key).next()).value?.etag, etag);
for await (const event of store.watch(key)) {
  if (event.type !== "item") continue;
  expect(event.size, 3);
  break;
}
expect(await store.setTTL(key, "soon").catch((error) => error instanceof Rejection && error.code), "bad-ttl");
expect(await store.delete(key, { ifMatch: etag! }), true);

// @ts-expect-error: an object is not a value
expect(await store.put(key, {}).catch((error) => error.name), "TypeError");
process.exit();
