"""Locks with fencing tokens."""

import contextlib
import math
import os
import time
from collections.abc import AsyncIterator

from .._clock import Stopwatch
from .._config import logger
from .._errors import HoldfastError, LockLost, OutcomeUnknown
from .._lock_state import Claim
from .._operations import Check
from .._protocol import entry_of, read_request
from .._retry import ATTEMPT_TIMEOUT
from .._runtime import INTERRUPTIONS, AsyncFlag, AsyncWorker
from .transport import AsyncTransport

RETRY_DELAY = 0.1
# This leaves a renewal about half of the TTL for its retries.
RENEWALS_PER_TTL = 4


class AsyncLock:
    """A lock that this process has acquired, and renews in the background.

    A lock alone does not protect data, because its owner may be paused between a test of is_held and a write. Guard
    transactions with check, and give the token to other systems.
    """

    def __init__(self, transport: AsyncTransport, claim: Claim) -> None:
        self._transport = transport
        self._claim = claim
        self._pid = os.getpid()
        self._ended = AsyncFlag()
        self._loss: str | None = None
        self._is_released = False
        self._worker = AsyncWorker("holdfast lock", self._renew)

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of every earlier owner."""
        return self._claim.token

    @property
    def check(self) -> Check:
        """A check for any transaction, which passes only while this owner holds the lock."""
        return self._claim.check

    @property
    def is_held(self) -> bool:
        """Whether the lock is certain to have this owner. It reads the clock, so it is correct even after a pause."""
        if self._pid != os.getpid():
            return False
        if self._claim.time_left() <= 0:
            self._lose("it was not renewed in time")
        return not self._ended.is_set()

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost or released, and returns True. Returns False after timeout seconds."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while self.is_held:
            left = deadline - time.monotonic()
            if left <= 0:
                return False
            await self._ended.wait(min(left, self._claim.time_left()))
        return True

    async def release(self) -> None:
        """Frees the lock if it still has this owner. After an error, the lock expires by itself."""
        if self._pid != os.getpid() or self._is_released:
            return
        self._is_released = True
        self._ended.set()
        await self._worker.stop()
        await self._transport.transact(self._claim.release())

    def _lose(self, reason: str) -> None:
        if not self._ended.is_set():
            self._loss = reason
            self._ended.set()

    async def _renew(self) -> None:
        claim = self._claim
        while not await self.wait_lost(max(RETRY_DELAY, claim.ttl / RENEWALS_PER_TTL - claim.sent.elapsed())):
            sent = Stopwatch()
            try:
                result = await self._transport.transact(claim.renewal(), time.monotonic() + claim.time_left())
            except HoldfastError as error:
                logger.info("cannot renew lock %r: %s", claim.keys.name, error)
                continue

            if not result.succeeded:
                self._lose("its key was deleted or replaced")
            elif self.is_held:  # a late renewal must not revive a lost lock
                claim.sent = sent


async def try_acquire(transport: AsyncTransport, claim: Claim) -> AsyncLock | None:
    """Writes the lock's key and raises the fencing token in one transaction, unless the lock has another owner."""
    key = claim.keys.token
    last_token = await transport.execute(read_request("get", key), lambda response: entry_of(key, response))
    try:
        deadline = time.monotonic() + min(transport.timeout, claim.ttl)  # after the TTL, a response is of no use
        if not await transport.transact(claim.acquisition(last_token), deadline):
            return None  # a changed token also means that another client was faster
        if claim.time_left() <= 0:
            raise LockLost(f"lock {claim.keys.name!r}: the response came so late that the lock may have expired")
    except (LockLost, OutcomeUnknown, *INTERRUPTIONS) as error:
        # The key may have been written, so do not make others wait for it. If the deletion fails, the key expires.
        patience = ATTEMPT_TIMEOUT if isinstance(error, INTERRUPTIONS) else transport.timeout
        with contextlib.suppress(HoldfastError):
            await transport.transact(claim.release(), time.monotonic() + patience)
        raise
    return AsyncLock(transport, claim)


@contextlib.asynccontextmanager
async def holding(lock: AsyncLock) -> AsyncIterator[None]:
    """Releases the lock after a block, and raises LockLost if the block has ended normally without the lock."""
    name = lock._claim.keys.name
    try:
        yield
        if not lock.is_held and not lock._is_released and lock._pid == os.getpid():
            raise LockLost(f"lock {name!r} is lost: {lock._loss}")
    finally:
        try:
            await lock.release()
        except HoldfastError as error:  # it must not be mistaken for the result of the block's own writes
            logger.warning("cannot release lock %r, which will expire: %s", name, error)
