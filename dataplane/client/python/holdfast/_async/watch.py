"""Watches, and the mirrors that are built on them."""

import json
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Self

from .._clock import Stopwatch, backoff
from .._config import logger
from .._errors import HoldfastError, Rejected, Unavailable
from .._events import Event, Progress, StreamEnd
from .._protocol import MALFORMED, Request, Route, post_request
from .._retry import ATTEMPT_TIMEOUT, is_untrusted, requested_delay
from .._runtime import AsyncFlag, AsyncWorker
from .._values import Entry, encode_field, key_bytes
from .transport import MAX_WATCH_SILENCE, AsyncExchange, AsyncTransport

FIRST_DELAY = 0.1
MAX_DELAY = 5.0
MAX_START_DELAY = 1.0
# A stream that lasts for HEALTHY_TIME resets the backoff.
HEALTHY_TIME = 10.0
# The largest message carries a transaction with 8 MiB of values, whose JSON may be several times as long.
MAX_MESSAGE_BYTES = 64 << 20


def _require_process(pid: int, what: str) -> None:
    if pid != os.getpid():
        raise RuntimeError(f"this {what} belongs to the parent process; create another one after the fork")


class AsyncWatch:
    """The changes of some keys, as an iterator of events and as a context manager.

    Entering the context waits until the watch has begun. Once it has, it resumes at another node after every failure,
    and raises an error only if the cluster rejects it. last_error tells why it is disconnected, if it is.

    Only one thread or task may iterate, but any may close the watch, which ends the iteration.
    """

    def __init__(
        self,
        transport: AsyncTransport,
        text: str,
        *,
        is_key: bool = False,
        initial: bool,
        renewals: bool,
        whole_transactions: bool,
        cursor: str | None = None,
    ) -> None:
        self.last_error: HoldfastError | None = None
        self._transport = transport
        self._text = text
        self._fields = encode_field("key" if is_key else "prefix", key_bytes(text))
        self._fields |= {"initial": initial, "values": True} | ({} if renewals else {"ignore": "ttl"})
        self._is_whole = whole_transactions
        self._pid = os.getpid()
        self._closed = AsyncFlag()
        self._is_reading = False
        self._is_entered = False

        self._progress = Progress(cursor)
        self._pending: deque[Event] = deque()
        self._cursor = cursor

        self._nodes = transport.config.choose_nodes(may_probe=True)  # the first one has the current stream
        self._failures = 0
        self._untrusted = 0
        self._start_deadline = 0.0
        self._stream: AsyncExchange | None = None
        self._stream_age = Stopwatch()
        self._partial_line = bytearray()
        self._end: StreamEnd | None = None

    @property
    def cursor(self) -> str | None:
        """The position after the events so far, from which another watch can continue. It may repeat some changes."""
        return self._cursor

    async def __aenter__(self) -> Self:
        self._is_entered = True
        await self._read(until_started=True)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def __aiter__(self) -> AsyncIterator[Event]:
        try:
            while event := await anext(self, None):
                yield event
        finally:
            await self._end_loop()

    async def __anext__(self) -> Event:
        await self._read()
        if not self._pending:
            raise StopAsyncIteration

        event = self._pending.popleft()
        if not self._pending:
            self._cursor = self._progress.cursor
        elif event.type == "resync":
            self._cursor = None
        return event

    async def batches(self) -> AsyncIterator[list[Event]]:
        """Yields the events in lists that never split a message, for applications that apply them atomically."""
        try:
            while True:
                await self._read()
                if not self._pending:
                    return

                events = list(self._pending)
                self._pending.clear()
                self._cursor = self._progress.cursor
                yield events
        finally:
            await self._end_loop()

    async def aclose(self) -> None:
        """Ends the watch."""
        if self._pid != os.getpid():
            return
        self._closed.set()
        if not self._is_reading:
            await self._close_stream()
        elif stream := self._stream:
            stream.interrupt()  # the reader then closes the stream

    async def _end_loop(self) -> None:
        """Frees the connection if no context will. A later loop resumes from the cursor."""
        if not self._is_entered and not self._is_reading and self._pid == os.getpid():
            await self._close_stream()

    async def _read(self, until_started: bool = False) -> None:
        """Waits until there are pending events. If the watch is closed, there are none."""
        _require_process(self._pid, "watch")
        self._start_deadline = self._transport.deadline()
        self._is_reading = True
        try:
            while not (self._pending or self._closed.is_set() or (until_started and self._progress.has_started)):
                await self._advance()
        except BaseException:
            await self._close_stream()  # after a cancellation, the next call resumes from the cursor
            raise
        finally:
            self._is_reading = False

        if self._closed.is_set():
            self._pending.clear()
            await self._close_stream()

    async def _advance(self) -> None:
        """Takes one step: opens a stream, reads from it, or leaves it."""
        if end := self._end:
            await self._close_stream()
            if end.reason == "max-age":
                await self._choose_ready_node()
                return
            if not self._progress.has_started and self._failures + 1 < len(self._nodes):
                # A node that is cut off takes seconds to give up, which must leave time to try the others.
                self._start_deadline += self._stream_age.elapsed()
            await self._recover(Unavailable(self._describe(end.detail), code=end.reason), end.retry_after)
        elif self._stream is None:
            await self._open_stream()
        else:
            try:
                self._receive(await self._stream.read())
            except HoldfastError as error:
                await self._recover(error)

    async def _open_stream(self) -> None:
        timeout = MAX_WATCH_SILENCE
        if len(self._nodes) > 1:
            timeout = min(timeout, (self._failures + 1) * ATTEMPT_TIMEOUT)
        if not self._progress.has_started:
            timeout = min(timeout, max(self._start_deadline - time.monotonic(), FIRST_DELAY))

        request = self._request()
        node = self._nodes[0]
        token = self._transport.config.token
        authorization = token.header() if token else None
        self._stream_age = Stopwatch()
        try:
            stream = self._stream = await self._transport.open_stream(request, node, authorization, timeout)
            if request.classify(stream.response, node.url) and stream.response.status != 200:
                await stream.read_body(time.monotonic() + timeout)
        except HoldfastError as error:
            node.observe(is_healthy=False)
            await self._recover(error)
            return

        node.observe(is_healthy=stream.response.is_from_holdfast)
        if rejection := request.classify(stream.response, node.url):
            delay = requested_delay(rejection.status, stream.response.retry_after)
            await self._recover(rejection, delay, self._transport.has_new_token(rejection, authorization))
            return

        self._progress.is_first_message = True
        if self._failures:  # the time that the watch has needed to get here says nothing about this node
            self._progress.lag.since = time.monotonic()

    def _request(self) -> Request:
        cursor = self._progress.cursor
        request = post_request("watch", Route.WATCH, self._fields | ({} if cursor is None else {"cursor": cursor}))
        request.key = self._text
        request.add_header(b"Accept", "application/x-ndjson")
        if self._is_whole:
            request.add_header(b"Prefer", "whole-transactions")  # older nodes would reject the parameter
        return request

    def _receive(self, chunk: bytes | None) -> None:
        """Turns the messages that the chunk completes into pending events."""
        if chunk is None:
            raise Unavailable(self._describe("the node has closed the connection"))
        self._partial_line += chunk
        if len(self._partial_line) > MAX_MESSAGE_BYTES:
            raise Unavailable(self._describe(f"a message has more than {MAX_MESSAGE_BYTES} bytes"))
        if b"\n" not in chunk:
            return

        *lines, self._partial_line = self._partial_line.split(b"\n")
        for line in lines:
            try:
                events, self._end = self._progress.advance(json.loads(line))
            except MALFORMED as error:
                if not isinstance(error, json.JSONDecodeError):  # a part of the message may have been recorded
                    self._progress.start_over()
                raise Unavailable(self._describe(f"malformed message: {error!r}")) from error

            self._pending += events
            if self._end:
                return
            self.last_error = None

    async def _recover(self, error: HoldfastError, delay: float = 0.0, has_new_token: bool = False) -> None:
        """Prepares a stream at the next node after a failure, or raises the error if the watch cannot continue."""
        await self._close_stream()
        if self._closed.is_set():
            return
        self.last_error = error
        if isinstance(error, Rejected) and not has_new_token:
            raise error

        if self._stream_age.elapsed() >= HEALTHY_TIME and self._progress.has_started:
            self._failures = 0
        backoff_delay = backoff(self._failures, FIRST_DELAY, MAX_DELAY)
        self._failures += 1
        self._untrusted = self._untrusted + 1 if is_untrusted(error) else 0
        self._nodes = self._nodes[1:] + self._nodes[:1]

        if self._progress.has_started:
            delay = max(delay, backoff_delay)
        else:
            delay = max(delay, min(backoff_delay, MAX_START_DELAY))
            if time.monotonic() + delay > self._start_deadline or self._untrusted >= len(self._nodes):
                raise error

        # One broken stream is routine, as when a node restarts.
        log = logger.warning if self._failures > len(self._nodes) else logger.info
        log("%s; resuming in %.1f s", error, delay)
        await self._closed.wait(delay)
        if token := self._transport.config.token:
            token.reload()  # streams often end because the token was replaced

    async def _choose_ready_node(self) -> None:
        """Proceeds as a new watch would, but skips nodes that are cut off, because they would accept the stream."""
        current = self._nodes[0]
        self._nodes = self._transport.config.choose_nodes(may_probe=True)
        self._failures = 0
        self._progress.lag.begin_trial()
        while self._nodes[0] is not current and not await self._transport.is_ready(self._nodes[0]):
            self._nodes = self._nodes[1:] + self._nodes[:1]
        await self._closed.wait(backoff(0, FIRST_DELAY / 2))

    async def _close_stream(self) -> None:
        stream, self._stream = self._stream, None
        self._partial_line = bytearray()
        self._end = None
        if stream is not None:
            await self._transport.close_stream(stream)

    def _describe(self, detail: str) -> str:
        return f"watch {self._text!r}: {detail}"


class AsyncMirror:
    """A local copy of the keys with a prefix, which follows their changes in the background.

    Entering the context, or calling open, waits until the copy is complete. Iterating yields the current view, and then
    the newest view after each change. A view contains all of a transaction's changes to these keys, or none.
    """

    def __init__(self, watch: AsyncWatch) -> None:
        self._watch = watch
        self._pid = os.getpid()
        self._worker: AsyncWorker | None = None
        self._view: Mapping[str, Entry] | None = None
        self._changed = AsyncFlag()  # set and replaced with each view, and set for good at the end
        self._confirmed = Stopwatch()
        self._has_ended = False
        self._error: Exception | None = None

    @property
    def view(self) -> Mapping[str, Entry]:
        """The current contents, in no particular order. Later changes do not affect a view."""
        _require_process(self._pid, "mirror")
        if self._view is None:
            raise RuntimeError("the mirror is not open; use it as a context manager, or call open")
        return self._view

    @property
    def age(self) -> float:
        """The seconds since the cluster last confirmed the view, which it does every 10 s unless something is wrong."""
        return self._confirmed.elapsed()

    async def open(self) -> Self:
        """Starts the mirror, and waits until the copy is complete."""
        _require_process(self._pid, "mirror")
        changed = self._changed
        self._worker = self._worker or AsyncWorker("holdfast mirror", self._follow)
        try:
            if self._view is None:
                await changed.wait()
            if self._view is None:
                raise self._error or Rejected("the mirror is closed")
        except BaseException:
            await self.aclose()
            raise
        return self

    async def aclose(self) -> None:
        """Ends the mirror and its iterators. The last view stays available."""
        if self._pid != os.getpid():
            return
        await self._watch.aclose()
        if self._worker:
            await self._worker.stop()
        self._end()

    async def __aenter__(self) -> Self:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def __aiter__(self) -> AsyncIterator[Mapping[str, Entry]]:
        previous = None
        while True:
            # The flag is read before the view, so that no change can slip in between.
            changed = self._changed
            has_ended = self._has_ended
            view = self.view
            if view is not previous:
                previous = view
                yield view
            elif not has_ended:
                await changed.wait()
            elif self._error:
                raise self._error
            else:
                return

    async def _follow(self) -> None:
        entries: dict[str, Entry] = {}
        is_complete = False
        try:
            async for events in self._watch.batches():
                for event in events:
                    if event.type == "item" or event.type == "put":
                        entries[event.key] = event.entry()
                    elif event.type == "delete":
                        entries.pop(event.key, None)
                    elif event.type == "renewal" and event.key in entries:
                        entries[event.key] = replace(entries[event.key], etag=event.etag, expires_in=event.expires_in)
                    elif event.type == "resync":
                        entries.clear()
                        is_complete = False  # readers keep the last view until the new one is complete
                    elif event.type == "synced":
                        is_complete = True

                if is_complete:
                    self._publish(entries, events)
        except Exception as error:  # noqa: BLE001 - open and the iterators raise it
            self._error = error
            if self._view is not None:
                logger.error("the mirror has ended, and keeps its last view: %s", error)
        finally:
            self._end()

    def _publish(self, entries: dict[str, Entry], events: list[Event]) -> None:
        if any((event.type == "synced" or event.type == "bookmark") and event.is_current for event in events):
            self._confirmed = Stopwatch()
        if all(event.type == "bookmark" for event in events):
            return

        self._view = MappingProxyType(entries.copy())
        changed, self._changed = self._changed, AsyncFlag()
        changed.set()

    def _end(self) -> None:
        self._has_ended = True
        self._changed.set()
