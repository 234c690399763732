"""The driver for the scenarios in scripts/clienttest, which define its protocol. Its argument selects the interface."""

import json
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from typing import Any

import holdfast
from holdfast import check, op

from .blocking import asyncio_client

Request = dict[str, Any]


class Locked(Exception):
    pass


ERRORS: list[tuple[type[Exception], str]] = [
    (holdfast.PreconditionFailed, "precondition-failed"),
    (holdfast.NotApplied, "not-applied"),
    (holdfast.OutcomeUnknown, "outcome-unknown"),
    (holdfast.LockLost, "lock-lost"),
    (Locked, "locked"),
    (Exception, "other"),
]


def error_name(error: Exception) -> str:
    return next(name for kind, name in ERRORS if isinstance(error, kind))


def options(request: Request, *names: str) -> Request:
    """Returns those of the named options that the request has."""
    if "ttl_ms" in request:
        request = request | {"ttl": request["ttl_ms"] / 1000}
    return {name: request[name] for name in names if name in request}


def operations(requests: list[Request]) -> list[holdfast.Operation]:
    return [getattr(op, r["op"])(r["key"], **options(r, "value", "delta", "if_match")) for r in requests]


def check_of(request: Request) -> holdfast.Check:
    (name,) = request.keys() - {"key"}
    arguments = [] if name in ("exists", "absent") else [request[name]]
    created: holdfast.Check = getattr(check, name)(request["key"], *arguments)
    return created


def entry_result(entry: holdfast.Entry | None) -> object:
    return entry and {"value": entry.text, "etag": entry.etag}


def batch_result(result: holdfast.Result) -> object:
    if result.error:
        return {"error": error_name(result.error)}
    return {"value": result.entry.text} if result.entry else {}


def transaction_value(result: holdfast.Result) -> str | None:
    if result.sum is not None:
        return str(result.sum)
    return result.entry.text if result.entry else None


class Driver:
    events: Iterator[holdfast.Event]
    views: Iterator[Mapping[str, holdfast.Entry]]
    lock: holdfast.Lock

    def __init__(self, store: holdfast.Client) -> None:
        self.store = store
        self.contexts = ExitStack()

    def call(self, r: Request) -> object:
        store = self.store
        match r["op"]:
            case "get":
                return entry_result(store.get(r["key"]))
            case "wait":
                return entry_result(store.wait(r["key"], r.get("etag")))
            case "put":
                return store.put(r["key"], r["value"], **options(r, "ttl", "if_match", "if_absent", "idempotency_key"))
            case "set_ttl":
                return store.set_ttl(r["key"], r["ttl_ms"] / 1000)
            case "delete":
                store.delete(r["key"], **options(r, "if_match"))
            case "list":
                given = options(r, "prefix", "after", "before", "reverse", "per_key", "page_size")
                return [{"key": entry.key, "value": entry.text} for entry in store.list(values=True, **given)]
            case "batch":
                try:
                    return [batch_result(result) for result in store.batch(operations(r["operations"]))]
                except holdfast.BatchError as error:
                    return [batch_result(result) for result in error.results]
            case "transact":
                checks = map(check_of, r.get("checks", []))
                branches = operations(r.get("then", [])), operations(r.get("else", []))
                result = store.transact(checks, *branches, idempotency_key=r.get("idempotency_key"))
                return {"succeeded": result.succeeded, "values": [transaction_value(x) for x in result.results]}
            case "update":
                keys = r["keys"]
                store.update(keys, lambda old: [op.put(k, str(int(old[k].value) + 1 if k in old else 1)) for k in keys])
            case "watch":
                self.events = self.contexts.enter_context(store.watch(r["prefix"], initial=True))
            case "next_event":
                event = next(event for event in self.events if event.type != "bookmark")
                return {"type": event.type, "key": getattr(event, "key", None), "value": getattr(event, "text", None)}
            case "mirror":
                self.views = iter(self.contexts.enter_context(store.mirror(r["prefix"])))
            case "next_view":
                return {key: entry.text for key, entry in next(self.views).items()}
            case "lock" | "try_lock":
                lock = self.contexts.enter_context(getattr(store, r["op"])(r["name"], **options(r, "ttl", "value")))
                if lock is None:
                    raise Locked
                self.lock = lock
                return str(lock.token)
            case "lock_owner":
                owner = store.lock_owner(r["name"])
                return owner and {"value": owner.value, "token": str(owner.token)}
            case "is_held":
                return self.lock.is_held
            case "put_locked":
                return store.transact([self.lock.check], [op.put(r["key"], r["value"])]).succeeded
            case "unlock":
                self.lock.release()
            case unknown:
                raise ValueError(f"unknown call {unknown!r}")
        return None


def main() -> None:
    connect = asyncio_client if sys.argv[1] == "asyncio" else holdfast.Client
    store = connect(
        os.environ["HOLDFAST_TEST_NODES"],
        timeout=int(os.environ["HOLDFAST_TEST_TIMEOUT_MS"]) / 1000,
        ca_file=os.environ.get("HOLDFAST_TEST_CA"),
        token_file=os.environ.get("HOLDFAST_TEST_TOKEN_FILE"),
    )
    driver = Driver(store)

    print(json.dumps({"result": None}), flush=True)
    for line in sys.stdin.buffer:
        try:
            response = {"result": driver.call(json.loads(line))}
        except Exception as error:  # noqa: BLE001 - the scenario judges it
            response = {"error": error_name(error), "code": getattr(error, "code", None), "message": str(error)}
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    main()
