"""What differs between asyncio and threads, in pairs whose names generate.py maps to each other."""

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Callable, Coroutine

async_sleep = asyncio.sleep
sleep = time.sleep

# A task or a thread receives one of these when the application no longer wants its result.
INTERRUPTIONS = (asyncio.CancelledError, KeyboardInterrupt)


def async_owner() -> object:
    """Identifies who may use a connection that is opened now."""
    return os.getpid(), asyncio.get_running_loop()


def owner() -> object:
    return os.getpid()


class AsyncFlag:
    """An asyncio.Event with the interface of a threading.Event."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def set(self) -> None:
        self._event.set()

    def is_set(self) -> bool:
        return self._event.is_set()

    async def wait(self, timeout: float | None = None) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._event.wait()
        return self._event.is_set()


Flag = threading.Event


class AsyncWorker:
    """Runs a function in the background."""

    def __init__(self, name: str, function: Callable[[], Coroutine[None, None, None]]) -> None:
        self._task = asyncio.create_task(function(), name=name)

    async def stop(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])


class Worker:
    """Runs a function in the background. The caller must tell the function to return before it calls stop."""

    def __init__(self, name: str, function: Callable[[], None]) -> None:
        self._thread = threading.Thread(target=function, name=name, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        # A thread cannot be cancelled. One that waits for a silent node ends later, with its request.
        self._thread.join(0.1)
