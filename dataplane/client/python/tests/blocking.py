"""Gives the asyncio interface the shape of the blocking one, so that each test covers both."""

import asyncio
import inspect
import threading
from collections.abc import Callable
from typing import Any, cast

import holdfast

_loop = asyncio.new_event_loop()


def asyncio_client(*args: Any, **kwargs: Any) -> holdfast.Client:
    """Returns an AsyncClient whose calls run on a loop in another thread."""
    if not _thread.is_alive():
        _thread.start()
    return cast(holdfast.Client, _Blocking(holdfast.AsyncClient(*args, **kwargs)))


_thread = threading.Thread(target=_loop.run_forever, name="event loop", daemon=True)


def _run(function: Callable[[], Any]) -> Any:
    async def call() -> Any:
        result = function()
        return await result if inspect.isawaitable(result) else result

    result = asyncio.run_coroutine_threadsafe(call(), _loop).result()
    is_async = isinstance(result, holdfast.AsyncLock) or hasattr(result, "__aenter__") or hasattr(result, "__anext__")
    return _Blocking(result) if is_async else result


class _Blocking:
    def __init__(self, target: Any) -> None:
        self._target = target

    def __getattr__(self, name: str) -> Any:
        member = _run(lambda: getattr(self._target, "aclose" if name == "close" else name))
        if not callable(member):
            return member
        return lambda *args, **kwargs: _run(lambda: member(*args, **kwargs))

    def __enter__(self) -> Any:
        return _run(self._target.__aenter__)

    def __exit__(self, *exception: object) -> Any:
        return _run(lambda: self._target.__aexit__(*exception))

    def __iter__(self) -> Any:
        return _run(self._target.__aiter__)

    def __next__(self) -> Any:
        try:
            return _run(self._target.__anext__)
        except StopAsyncIteration:
            raise StopIteration from None
