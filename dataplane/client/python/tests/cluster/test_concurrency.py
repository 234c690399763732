"""One client serves threads, tasks, forked processes and successive event loops."""

import asyncio
import gc
import os
import traceback
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

import holdfast
from holdfast import op

from ..conftest import PATIENCE
from .conftest import new_async_client, new_client


def write_and_read(store: holdfast.Client, key: str) -> None:
    for n in range(20):
        store.put(key, f"{key} {n}")
        entry = store.get(key)
        assert entry
        assert entry.text == f"{key} {n}"


def fork(function: Callable[[], object]) -> int:
    """Runs a function in a child process, whose exit code tells whether it has passed."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # the parent has threads
        pid = os.fork()
    if pid:
        return pid

    try:
        warnings.simplefilter("ignore", ResourceWarning)  # the child abandons the parent's connections
        function()
        os._exit(0)
    except BaseException:  # noqa: BLE001 - the child must not continue with pytest
        traceback.print_exc()
        os._exit(1)


def test_concurrent_calls(store: holdfast.Client, p: str) -> None:
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(lambda n: write_and_read(store, f"{p}{n}"), range(16)))


def test_lock_excludes_threads_and_tasks(store: holdfast.Client, p: str) -> None:
    def count(_: int) -> None:
        with store.lock(p, ttl=PATIENCE):
            entry = store.get(p)
            store.put(p, str(int(entry.value) + 1 if entry else 1))

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(count, range(12)))
    assert store.transact(then=[op.increment(p, 0)]).results[0].sum == 12


def test_forked_workers_use_their_own_connections(p: str) -> None:
    with new_client() as store:
        store.get(p)  # this leaves an idle connection
        children = [fork(lambda: write_and_read(store, f"{p}{os.getpid()}")) for _ in range(3)]
        write_and_read(store, p)
        assert [os.waitpid(pid, 0)[1] for pid in children] == [0, 0, 0]


def test_child_neither_uses_nor_ends_what_parent_has_opened(p: str) -> None:
    with new_client() as store, store.lock(p, ttl=PATIENCE) as lock, store.watch(p) as watch, store.mirror(p) as mirror:
        stream = watch._stream

        def child() -> None:
            assert not lock.is_held
            with pytest.raises(RuntimeError, match="parent process"):
                next(watch)
            with pytest.raises(RuntimeError, match="parent process"):
                _ = mirror.view
            for close in lock.release, watch.close, mirror.close, store.close:
                close()

        assert os.waitpid(fork(child), 0)[1] == 0
        assert store.transact([lock.check], [op.put(p, "1")])
        assert any(event.type == "put" for event in watch)
        assert watch._stream is stream


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the first loop has ended before its connection
def test_async_client_outlives_its_loop(p: str) -> None:
    store = new_async_client()
    etag = asyncio.run(store.put(p, "1"))

    async def read() -> list[str]:
        async with store:
            return [item.etag async for item in store.list(p)]

    assert asyncio.run(read()) == [etag]
    gc.collect()


def test_cancelled_task_releases_its_lock(p: str) -> None:
    async def run() -> None:
        async with new_async_client() as store:
            acquired = asyncio.Event()

            async def hold() -> None:
                async with store.lock(p, ttl=1000):
                    acquired.set()
                    await store.wait(p)

            holder = asyncio.create_task(hold())
            await acquired.wait()
            holder.cancel()
            await asyncio.wait([holder])

            assert await store.lock_owner(p) is None
            assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(run())
