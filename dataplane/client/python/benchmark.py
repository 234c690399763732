"""Compares the client's CPU time with that of the bare HTTP library, and fails above a ratio of 1.2.

    python benchmark.py http://127.0.0.1:7070

It writes 1,001 keys under python-benchmark/, and deletes them at the end. Both sides use the results in the same
way. They take turns in short rounds, and the ratio is the median of the rounds, which cancels most of the noise.
"""

import asyncio
import json
import os
import statistics
import sys
import time
from collections.abc import Awaitable, Callable

import httpcore2

import holdfast

LIMIT = 1.2
ROUNDS = 81
KEY = "python-benchmark/key"
PREFIX = "python-benchmark/list/"
VALUE = b"x" * 100

Call = Callable[[], object]


async def cpu_time(call: Call, repeats: int) -> float:
    started_at = time.process_time()
    for _ in range(repeats):
        if isinstance(result := call(), Awaitable):
            await result
    return (time.process_time() - started_at) / repeats


async def compare(name: str, repeats: int, bare: Call, client: Call) -> bool:
    rounds = [(await cpu_time(bare, repeats), await cpu_time(client, repeats)) for _ in range(ROUNDS)]
    bare_time, client_time = (statistics.median(times) for times in zip(*rounds, strict=True))
    ratio = statistics.median(client / bare for bare, client in rounds)
    print(f"{name:16}{bare_time * 1e6:9.0f} us{client_time * 1e6:9.0f} us{ratio:8.2f}")
    return ratio <= LIMIT


def pairs(page: httpcore2.Response) -> list[tuple[str, bytes]]:
    return [(item["key"], item["value"].encode()) for item in json.loads(page.content)["items"]]


async def run(node: str) -> bool:
    key_url = f"{node}/v1/kv/{KEY}"
    list_url = f"{node}/v1/kv?prefix={PREFIX}&values=true"

    def put_headers() -> dict[bytes | str, bytes | str]:
        return {"Idempotency-Key": os.urandom(16).hex()}

    async with httpcore2.AsyncConnectionPool() as async_pool, holdfast.AsyncClient(node) as async_store:

        async def bare_list() -> object:
            return pairs(await async_pool.request("GET", list_url))

        async def client_list() -> object:
            return [(entry.key, entry.value) async for entry in async_store.list(PREFIX, values=True)]

        with httpcore2.ConnectionPool() as pool, holdfast.Client(node) as store:
            keys = [f"{PREFIX}{n:04}" for n in range(1000)]
            store.batch(holdfast.op.put(key, VALUE) for key in keys)
            store.put(KEY, VALUE)

            cases: list[tuple[str, int, Call, Call]] = [
                ("get", 25, lambda: pool.request("GET", key_url), lambda: store.get(KEY)),
                (
                    "put",
                    25,
                    lambda: pool.request("PUT", key_url, headers=put_headers(), content=VALUE),
                    lambda: store.put(KEY, VALUE),
                ),
                (
                    "list",
                    5,
                    lambda: pairs(pool.request("GET", list_url)),
                    lambda: [(entry.key, entry.value) for entry in store.list(PREFIX, values=True)],
                ),
                ("asyncio get", 25, lambda: async_pool.request("GET", key_url), lambda: async_store.get(KEY)),
                (
                    "asyncio put",
                    25,
                    lambda: async_pool.request("PUT", key_url, headers=put_headers(), content=VALUE),
                    lambda: async_store.put(KEY, VALUE),
                ),
                ("asyncio list", 5, bare_list, client_list),
            ]
            print(f"{'':16}{'httpcore2':>12}{'client':>12}{'ratio':>8}")
            try:
                return all([await compare(*case) for case in cases])
            finally:
                store.batch(map(holdfast.op.delete, keys))
                store.delete(KEY)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit(0 if asyncio.run(run(sys.argv[1])) else f"the client needs more than {LIMIT} times the CPU time")
