"""The keys and the transactions of a lock. They match those of the Go package dataplane/client/lock."""

import os
import re
import time
from dataclasses import dataclass

from . import check, op
from ._clock import Stopwatch
from ._errors import Rejected
from ._operations import Operation, Transaction, TransactionResult
from ._values import Duration, Entry, format_ttl, seconds

MIN_TTL = 1.0
MAX_TOKEN_TTL = 5 * 365 * 86400.0  # the nodes limit TTLs


@dataclass(frozen=True, slots=True)
class LockOwner:
    """The owner of a lock: the value that it has passed, and its fencing token."""

    value: str
    token: int


def _parse_token(entry: Entry | None) -> int:
    return int(entry.value) if entry and re.fullmatch(rb"-?\d{1,19}", entry.value) else 0


class LockKeys:
    """The keys of a lock, which share a hash tag."""

    def __init__(self, name: str) -> None:
        stem = name if "{" in name or "}" in name else "{" + name + "}"
        if not re.match(r"[^{]*\{[^}]+\}", stem):
            raise ValueError(f"lock {name!r}: want a name without braces, or with a hash tag as in shop/{{report}}")
        self.name = name
        self.lock = stem + "lock"  # exists while the lock has an owner
        self.token = stem + "token"  # contains the latest fencing token

    def read(self) -> Transaction:
        return Transaction(then=[op.get(self.lock), op.get(self.token)])

    def owner(self, read: TransactionResult) -> LockOwner | None:
        lock, token = (result.entry for result in read.results)
        if lock is None:
            return None
        if _parse_token(token) <= 0:
            raise Rejected(f"lock {self.name!r}: {self.token} has no token; another client has written the lock's keys")
        return LockOwner(lock.value.partition(b" ")[2].decode(errors="replace"), _parse_token(token))


class Claim:
    """One attempt to own a lock, and the time for which the ownership is certain."""

    def __init__(self, keys: LockKeys, ttl: Duration, value: str, token_ttl: Duration | None) -> None:
        self.keys = keys
        self.ttl = int(seconds(ttl) * 1000) / 1000
        if self.ttl < MIN_TTL:
            raise ValueError(f"lock {keys.name!r}: ttl {ttl!r}: want at least {MIN_TTL:g} s")

        self._token_ttl = 0.0 if token_ttl is None else seconds(token_ttl)
        self._value = f"{os.urandom(16).hex()} {value}"
        self.check = check.value(keys.lock, self._value)
        self.token = 0
        # The TTL counts from when the last successful request was first sent, because its response may have been
        # delayed, or may be the remembered result of an earlier attempt.
        self.sent = Stopwatch()

    def time_left(self) -> float:
        """Returns how long the lock is certain to last. A fifth of the TTL allows for faster clocks in the cluster."""
        return self.ttl * 4 / 5 - self.sent.elapsed()

    def acquisition(self, last_token: Entry | None) -> Transaction:
        # The token rises to the current time in microseconds, and at least by one. A simple counter would repeat
        # tokens after its key has expired, or after the cluster is restored from a backup.
        self.sent = Stopwatch()
        last = _parse_token(last_token)
        self.token = max(last + 1, int(self.sent.wall * 1e6))

        keys = self.keys
        is_unchanged = check.value(keys.token, last_token.value) if last_token else check.absent(keys.token)
        # Unlike op.increment, this removes an expiry that an earlier owner has set.
        fields = {"delta": self.token - last, "ttl": format_ttl(self._token_key_ttl())}
        raise_token = Operation("increment", keys.token, fields)
        return Transaction(
            [check.absent(keys.lock), is_unchanged], [op.put(keys.lock, self._value, ttl=self.ttl), raise_token]
        )

    def renewal(self) -> Transaction:
        renew = [op.set_ttl(self.keys.lock, self.ttl)]
        if self._token_ttl:
            renew.append(op.set_ttl(self.keys.token, self._token_key_ttl()))
        return Transaction([self.check], renew, final_checks=1)

    def release(self) -> Transaction:
        return Transaction([self.check], [op.delete(self.keys.lock)], final_checks=1)

    def _token_key_ttl(self) -> float | None:
        # The token's key must outlive the lock's key, and also the time that the token stands for, which lies in the
        # future if an earlier owner's clock was ahead.
        outlived = max(self.ttl, self.token / 1e6 - time.time())
        if not self._token_ttl or max(outlived, self._token_ttl) > MAX_TOKEN_TTL:
            return None
        return outlived + self._token_ttl
