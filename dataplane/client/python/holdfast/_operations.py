"""Batches and transactions: their operations, requests and results."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from ._errors import HoldfastError, NotApplied, OutcomeUnknown, Unavailable
from ._protocol import Request, Response, Route, new_idempotency_key, post_request
from ._values import Entry, Fields, decode_entry, encode_field, key_bytes

OVERLOAD_DELAY = 1.0


@dataclass(frozen=True, slots=True)
class Check:
    """A condition of a transaction. The functions of holdfast.check create checks."""

    key: str
    _fields: Fields


@dataclass(frozen=True, slots=True)
class Operation:
    """A part of a batch or a transaction. The functions of holdfast.op create operations."""

    name: str
    key: str
    _fields: Fields = field(repr=False)


@dataclass(frozen=True, slots=True)
class Result:
    """The result of an operation.

    existed tells whether the key had a value before. etag is the key's ETag afterwards, which the writes of a
    transaction return only if all its keys are in one hash slot. entry is what a get has found, and sum is the result
    of an increment. error is set only in BatchError.results.
    """

    existed: bool = False
    etag: str | None = None
    entry: Entry | None = None
    sum: int | None = None
    error: HoldfastError | None = None


@dataclass(frozen=True, slots=True)
class TransactionResult:
    """The result of a transaction, which is true if all checks have passed.

    results belong to the branch that ran, and failed_check is the index of the first check that did not pass.
    """

    succeeded: bool
    results: list[Result]
    failed_check: int | None

    def __bool__(self) -> bool:
        return self.succeeded


class BatchError(HoldfastError):
    """Some operations of a batch have failed. results contains a result for each operation, with its error."""

    results: Sequence[Result] = ()


def _encode(operations: Iterable[Operation]) -> list[Fields]:
    return [{"op": o.name, **encode_field("key", key_bytes(o.key)), **o._fields} for o in operations]


def _encode_check(check: Check) -> Fields:
    if not isinstance(check, Check):  # a node would take the fields of a put for a check of the value
        raise TypeError(f"a check must come from holdfast.check, not be {check!r}; pass operations as then")
    return encode_field("key", key_bytes(check.key)) | check._fields


def _has_writes(operations: Iterable[Operation]) -> bool:
    return any(operation.name != "get" for operation in operations)


def _decode_result(operation: Operation, fields: Fields) -> Result:
    if operation.name == "get":
        entry = decode_entry(fields | {"key": operation.key}) if "etag" in fields else None
        return Result(existed=entry is not None, etag=fields.get("etag"), entry=entry)

    total = int(fields["value"]) if operation.name == "increment" else None
    return Result(existed=fields.get("existed", False), etag=fields.get("etag"), sum=total)


class Transaction:
    """The request of a transaction, and the interpretation of its response.

    The first final_checks checks can never pass again once they have failed.
    """

    def __init__(
        self,
        checks: Iterable[Check] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        idempotency_key: str | None = None,
        final_checks: int = 0,
    ) -> None:
        self._then = list(then)
        self._otherwise = list(otherwise)
        self._final_checks = final_checks

        body = {
            "checks": [_encode_check(check) for check in checks],
            "then": _encode(self._then),
            "else": _encode(self._otherwise),
        }
        self.request = post_request("transact", Route.TRANSACTION, body)
        if _has_writes(self._then) or _has_writes(self._otherwise):
            self.request.mark_as_write(new_idempotency_key(idempotency_key))

    def decode(self, response: Response) -> TransactionResult:
        fields = json.loads(response.body)
        succeeded = fields["succeeded"]
        failed_check = None if succeeded else fields.get("failed_check", 0)
        branch = self._then if succeeded else self._otherwise
        results = [_decode_result(*pair) for pair in zip(branch, fields.get("results", ()), strict=True)]

        # Nodes remember an idempotency key only together with a write. If this attempt has written nothing, they
        # would not recognize an earlier one that is still on its way.
        has_failed_for_good = failed_check is not None and failed_check < self._final_checks
        if response.earlier_unknown and not _has_writes(branch) and not has_failed_for_good:
            raise response.earlier_unknown
        return TransactionResult(succeeded, results, failed_check)


class Batch:
    """The rounds of a batch. Each round sends the operations that were not applied and may still succeed."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self._operations = list(operations)
        self._results = [Result()] * len(self._operations)
        self._has_results = False
        self.pending = list(range(len(self._operations)))

    def request(self) -> Request:
        operations = [self._operations[i] for i in self.pending]
        request = post_request("batch", Route.BATCH, {"operations": _encode(operations)})
        if _has_writes(operations):
            request.mark_as_write(None)  # a batch takes no idempotency key
        return request

    def record(self, response: Response) -> float:
        """Stores the results of a round, and returns how long the next one must wait at least."""
        pairs = zip(self.pending, json.loads(response.body)["results"], strict=True)
        results = {i: self._decode(self._operations[i], fields) for i, fields in pairs}
        for i, result in results.items():
            self._results[i] = result
        self._has_results = True

        retryable = {i: result.error for i, result in results.items() if isinstance(result.error, Unavailable)}
        self.pending = list(retryable)
        is_overloaded = any(error.status in (429, 507) for error in retryable.values())
        return OVERLOAD_DELAY if is_overloaded else 0.0

    def record_failure(self, error: HoldfastError) -> None:
        """Handles a round that has failed as a whole. If it was not applied, the earlier results remain valid."""
        if not self._has_results:
            raise error
        for i in self.pending:
            if not isinstance(error, NotApplied) and self._operations[i].name != "get":
                self._results[i] = Result(error=error)

    def results(self) -> list[Result]:
        errors = [result.error for result in self._results if result.error]
        if not errors:
            return self._results

        # An unknown outcome is what the caller must not overlook.
        shown = next((error for error in errors if isinstance(error, OutcomeUnknown)), errors[0])
        failure = BatchError(f"batch: {len(errors)} of {len(self._results)} operations failed, such as {shown}")
        failure.results = self._results
        raise failure

    @staticmethod
    def _decode(operation: Operation, fields: Fields) -> Result:
        if fields["status"] == 200:
            return _decode_result(operation, fields)
        if fields.get("code") == "key-not-found":
            return Result()

        request = Request(operation.name, operation.key, Route.BATCH, is_write=operation.name != "get")
        error = request.status_error(fields["status"], fields.get("code"), fields.get("detail", ""))
        return Result(existed="etag" in fields, etag=fields.get("etag"), error=error)
