"""The client."""

import builtins
import contextlib
import math
import ssl
import time
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Literal, Self, overload

from .. import check, op
from .._clock import backoff, conflict_delay
from .._config import Config, FilePath, logger
from .._errors import HoldfastError, LockLost, OutcomeUnknown, PreconditionFailed, Unavailable
from .._lock_state import Claim, LockKeys, LockOwner
from .._operations import Batch, Check, Operation, Result, Transaction, TransactionResult
from .._protocol import (
    MALFORMED,
    Request,
    Response,
    Route,
    decode_page,
    entry_of,
    escape,
    etag_of,
    read_request,
    write_request,
)
from .._retry import BATCH_GRACE, RESPONSE_GRACE, is_untrusted
from .._runtime import async_sleep
from .._values import Duration, Entry, IfMatch, Item, Value, format_ttl, required_etag, seconds, value_bytes
from .lock import RETRY_DELAY, AsyncLock, holding, try_acquire
from .transport import AsyncTransport
from .watch import AsyncMirror, AsyncWatch

MAX_PAGE_SIZE = 10_000
# MAX_WAIT is the length of a long poll, which is short enough for most proxies.
MAX_WAIT = 20.0

# Without this header, a proxy may compress the value.
_IDENTITY = (b"Accept-Encoding", b"identity")


class AsyncClient:
    """A client of a cluster. Create one for the application, and share it.

    nodes are addresses of the form HOST:PORT, http://HOST:PORT or https://HOST:PORT, in a list or separated by commas.
    A call uses the first node that works, and retries at the others for timeout seconds.

    ca_file is the certificate of the cluster's CA. For client certificates, pass an ssl_context instead. token is a
    bearer token, or a function that returns one. The function is called, and token_file is read, every 10 s and after a
    node has rejected the token.
    """

    def __init__(
        self,
        nodes: str | Iterable[str],
        *,
        timeout: Duration = 10,
        token: str | Callable[[], str] | None = None,
        token_file: FilePath | None = None,
        ca_file: FilePath | None = None,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        if seconds(timeout) == 0:
            raise ValueError("the timeout must be above 0")
        self._transport = AsyncTransport(Config(nodes, token, token_file, ca_file, ssl_context), seconds(timeout))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Closes the connections. Watches and mirrors then fail, and locks are no longer renewed."""
        await self._transport.aclose()

    async def get(self, key: str, *, stale: bool = False) -> Entry | None:
        """Returns the key's entry, or None if the key has no value. With stale, any replica may respond."""
        request = read_request("get", key)
        request.headers.append(_IDENTITY)
        if stale:
            request.query = "consistency=stale&"
        return await self._transport.execute(request, lambda response: entry_of(key, response))

    async def put(
        self,
        key: str,
        value: Value,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        content_type: str | None = None,
        content_encoding: str | None = None,
        if_match: IfMatch = ...,
        if_absent: bool = False,
        idempotency_key: str | None = None,
    ) -> str:
        """Stores a value, and returns its ETag.

        The value expires after ttl, with keep_ttl when the old value would have, and otherwise never. if_match requires
        that the key still has this ETag, and if_absent that it has no value. A failed condition raises
        PreconditionFailed.
        """
        request = write_request("put", b"PUT", key, required_etag(if_match), idempotency_key)
        request.body = value_bytes(value)
        request.add_header(b"Content-Type", content_type)
        request.add_header(b"Content-Encoding", content_encoding)
        if if_absent:
            request.add_header(b"If-None-Match", "*")
        if ttl is not None:
            request.query += f"ttl={format_ttl(ttl)}&"
        if keep_ttl:
            request.query += "keep_ttl=true&"
        return await self._transport.execute(request, etag_of)

    async def set_ttl(
        self, key: str, ttl: Duration | None, *, if_match: IfMatch = ..., idempotency_key: str | None = None
    ) -> str | None:
        """Makes a value expire after ttl, or never. Returns its new ETag, or None if the key has no value."""

        def decode(response: Response) -> str | None:
            if response.status != 404:
                return etag_of(response)
            if response.earlier_unknown:
                raise response.earlier_unknown
            return None

        request = write_request("set_ttl", b"PATCH", key, required_etag(if_match), idempotency_key)
        request.query = f"ttl={format_ttl(ttl)}&"
        return await self._transport.execute(request, decode)

    async def delete(self, key: str, *, if_match: IfMatch = ..., idempotency_key: str | None = None) -> bool | None:
        """Deletes a key. Returns whether it had a value, or None if the client's role may not read the key."""
        request = write_request("delete", b"DELETE", key, required_etag(if_match), idempotency_key)
        existed = await self._transport.execute(request, lambda response: response.headers[b"holdfast-existed"])
        return {b"true": True, b"false": False}.get(existed)

    @overload
    def list(
        self,
        prefix: str = "",
        *,
        values: Literal[True],
        after: str | None = None,
        before: str | None = None,
        reverse: bool = False,
        page_size: int | None = None,
        per_key: bool = False,
    ) -> AsyncIterator[Entry]: ...

    @overload
    def list(
        self,
        prefix: str = "",
        *,
        values: bool = False,
        after: str | None = None,
        before: str | None = None,
        reverse: bool = False,
        page_size: int | None = None,
        per_key: bool = False,
    ) -> AsyncIterator[Item]: ...

    async def list(
        self,
        prefix: str = "",
        *,
        values: bool = False,
        after: str | None = None,
        before: str | None = None,
        reverse: bool = False,
        page_size: int | None = None,
        per_key: bool = False,
    ) -> AsyncIterator[Item]:
        """Yields the keys with a prefix in byte order, between the exclusive bounds after and before.

        Each page of up to 10,000 keys or about 1 MiB is a snapshot. If you stop after a few keys, set page_size to that
        number. With per_key, pages are no snapshots, and therefore never make a writer wait.
        """
        query = f"prefix={escape(prefix)}&"
        if page_size is not None or not per_key:  # only a snapshot is worth the memory of a large page at the node
            query += f"limit={MAX_PAGE_SIZE if page_size is None else page_size:d}&"
        if values:
            query += "values=true&"
        if reverse:
            query += "reverse=true&"
        if per_key:
            query += "consistency=per_key&"

        bounds = {"after": after, "before": before}
        while True:
            request = Request("list", prefix, Route.LIST, query=query, headers=[_IDENTITY])
            request.query += "".join(f"{name}={escape(bound)}&" for name, bound in bounds.items() if bound)
            items, next_key = await self._transport.execute(request, lambda response: decode_page(response, values))
            try:
                for item in items:
                    yield item
            except MALFORMED as error:  # the items are decoded only now
                raise request.malformed(error) from error

            if next_key is None:
                return
            bounds["before" if reverse else "after"] = next_key

    async def batch(self, operations: Iterable[Operation]) -> builtins.list[Result]:
        """Runs up to 1,000 operations on different keys, neither atomically nor in order, and returns their results.

        If some operations fail, it raises BatchError, which contains all results. A batch has no idempotency key, so
        only the operations that were not applied are retried.
        """
        deadline = self._transport.deadline()
        batch = Batch(operations)
        rounds = 0
        while batch.pending:
            try:
                pause = max(await self._transport.execute(batch.request(), batch.record, deadline), backoff(rounds))
            except HoldfastError as error:
                batch.record_failure(error)
                break

            if not batch.pending or deadline - time.monotonic() < pause + BATCH_GRACE:
                break
            await async_sleep(pause)
            rounds += 1
        return batch.results()

    async def transact(
        self,
        checks: Iterable[Check] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        *,
        idempotency_key: str | None = None,
    ) -> TransactionResult:
        """Atomically runs then if all checks pass, and otherwise the other branch. A branch either reads or writes."""
        return await self._transport.transact(Transaction(checks, then, otherwise, idempotency_key))

    async def update(
        self, keys: Iterable[str], compute: Callable[[dict[str, Entry]], Iterable[Operation] | None]
    ) -> bool:
        """Reads keys, and atomically applies the writes that compute returns for them. Returns whether there were any.

        compute receives the entries of the keys that exist. If one of the keys changes meanwhile, update starts again,
        so compute must have no side effects. If conflicts use up the timeout, update raises PreconditionFailed.
        """
        if isinstance(keys, str):
            raise TypeError("keys must be a list of keys, not one str")
        keys = [*dict.fromkeys(keys)]
        deadline = self._transport.deadline()

        conflicts = 0
        while True:
            started_at = time.monotonic()
            entries = {}
            if keys:  # a node rejects an empty transaction
                read = await self._transport.transact(Transaction(then=map(op.get, keys)), deadline)
                entries = {result.entry.key: result.entry for result in read.results if result.entry}

            # An ETag never returns, so its failed check proves that no delayed attempt can still write, whereas a key
            # can become absent again. The ETags come first, because a response names only the first failed check.
            checks = [check.etag(key, entry.etag) for key, entry in entries.items()]
            etag_checks = len(checks)
            checks += [check.absent(key) for key in keys if key not in entries]

            writes = [*(compute(entries) or ())]
            if not writes:
                return False
            result = await self._transport.transact(Transaction(checks, writes, final_checks=etag_checks), deadline)
            if result.succeeded:
                return True

            conflicts += 1
            now = time.monotonic()
            pause = conflict_delay(conflicts, now - started_at, deadline - now)
            if deadline - now < pause + RESPONSE_GRACE:
                key = checks[result.failed_check or 0].key
                raise PreconditionFailed(f"update {key!r}: another client changed the key in round {conflicts}")
            await async_sleep(pause)

    async def wait(
        self, key: str, etag: str | None = None, *, timeout: Duration | None = None, renewals: bool = True
    ) -> Entry | None:
        """Waits until the key's ETag differs from etag, and returns the new entry, or None if the key was deleted.

        Without etag it waits until the key exists, and with "*" until the key no longer exists. Without renewals, a new
        expiry time does not count as a change. It raises TimeoutError if nothing has changed after timeout seconds,
        and Unavailable if no node responds.
        """
        request = read_request("wait", key)
        request.headers.append(_IDENTITY)
        request.add_header(b"If-None-Match", etag)
        if not renewals:
            request.query = "ignore=ttl&"

        def decode(response: Response) -> tuple[bool, Entry | None]:
            is_unchanged = response.status == 304 or (response.status == 404 and etag is None)
            return (False, None) if is_unchanged else (True, entry_of(key, response))

        end = math.inf if timeout is None else time.monotonic() + seconds(timeout)
        while True:
            request.wait_until = min(end, time.monotonic() + MAX_WAIT)
            deadline = request.wait_until + self._transport.timeout
            has_changed, entry = await self._transport.execute(request, decode, deadline)
            if has_changed:
                return entry
            if time.monotonic() >= end:
                raise TimeoutError(f"wait {key!r}: the key has not changed")

    def watch(
        self,
        prefix: str = "",
        *,
        key: str | None = None,
        initial: bool = False,
        renewals: bool = False,
        whole_transactions: bool = False,
        cursor: str | None = None,
    ) -> AsyncWatch:
        """Returns a watch of the keys with a prefix, or of one key.

        With initial, the watch begins with the current contents, and with a cursor where an earlier watch has stopped.
        renewals adds the changes of expiry times. With whole_transactions, each list of the watch's batches contains
        all of a transaction's changes or none.
        """
        if key is not None and prefix:
            raise ValueError("pass either a prefix or a key")
        return AsyncWatch(
            self._transport,
            prefix if key is None else key,
            is_key=key is not None,
            initial=initial,
            renewals=renewals,
            whole_transactions=whole_transactions,
            cursor=cursor or None,
        )

    def mirror(self, prefix: str = "", *, renewals: bool = True) -> AsyncMirror:
        """Returns a local copy of the keys with a prefix.

        Without renewals, an entry keeps its old ETag if only its expiry time has changed.
        """
        return AsyncMirror(self.watch(prefix, initial=True, renewals=renewals, whole_transactions=True))

    @contextlib.asynccontextmanager
    async def lock(
        self,
        name: str,
        *,
        ttl: Duration = 15,
        value: str = "",
        token_ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> AsyncIterator[AsyncLock]:
        """Waits for a lock, and holds it during a block. Raises TimeoutError if the wait exceeds timeout seconds.

        ttl is how long others wait after the owner has crashed, and value is what lock_owner tells them. The key of the
        fencing token stays forever, unless token_ttl is set, which must far exceed the differences between clocks.

        If the lock was lost during the block, leaving the block raises LockLost.
        """
        keys = LockKeys(name)
        end = math.inf if timeout is None else time.monotonic() + seconds(timeout)
        while True:
            last_error: Exception | None = None
            try:
                if lock := await try_acquire(self._transport, Claim(keys, ttl, value, token_ttl)):
                    break
                await self.wait(keys.lock, "*", timeout=min(max(end - time.monotonic(), 0), MAX_WAIT))
            except TimeoutError:
                pass
            except (Unavailable, OutcomeUnknown, LockLost) as error:
                if is_untrusted(error):
                    raise
                logger.warning("cannot acquire lock %r yet: %s", name, error)
                last_error = error
                await async_sleep(RETRY_DELAY)

            if time.monotonic() >= end:
                raise TimeoutError(f"lock {name!r}: {last_error or 'the lock has another owner'}") from last_error

        async with holding(lock):
            yield lock

    @contextlib.asynccontextmanager
    async def try_lock(
        self, name: str, *, ttl: Duration = 15, value: str = "", token_ttl: Duration | None = None
    ) -> AsyncIterator[AsyncLock | None]:
        """Is like lock, but gives the block None instead of waiting for another owner."""
        lock = await try_acquire(self._transport, Claim(LockKeys(name), ttl, value, token_ttl))
        async with holding(lock) if lock else contextlib.nullcontext():
            yield lock

    async def lock_owner(self, name: str) -> LockOwner | None:
        """Returns the current owner of a lock, or None if the lock is free."""
        keys = LockKeys(name)
        return keys.owner(await self._transport.transact(keys.read()))
