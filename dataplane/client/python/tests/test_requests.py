"""Retries, outcomes and bad input. scripts/clienttest has the scenarios that all clients share."""

import asyncio
import pickle
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest

import holdfast
from holdfast import _config, _retry, check, op

from .conftest import PATIENCE, Connect, wait_until
from .fake_node import FakeNode, Step, fake_node, hang_up, problem, reply, stay_silent

STORED = reply(200, ETag='"1"')
UNUSED = "http://127.0.0.1:1"  # the tests that use it fail before they connect


@pytest.mark.parametrize(
    "fault",
    [
        hang_up,
        problem(504, "outcome-unknown"),
        problem(409, "in-progress"),
        reply(200, ETag='"9"', Holdfast_Node=""),
        reply(200),
        reply(400, b"no code"),
    ],
)
def test_rejection_after_unknown_attempt_proves_nothing(connect: Connect, fault: Step) -> None:
    with fake_node(fault, problem(412, "precondition-failed")) as node:
        with pytest.raises(holdfast.OutcomeUnknown) as caught:
            connect(node.url).put("a", "1", if_absent=True)

        assert [r.headers["Idempotency-Key"] for r in node.requests] == [caught.value.idempotency_key] * 2


def test_missing_key_after_unknown_attempt_proves_nothing(connect: Connect) -> None:
    with fake_node(hang_up, problem(404, "key-not-found")) as node, pytest.raises(holdfast.OutcomeUnknown):
        connect(node.url).set_ttl("a", 1)


def test_write_is_not_retried_after_nodes_may_have_forgotten_it(
    connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def suspend_machine(handler: BaseHTTPRequestHandler) -> None:
        later = time.time() + _retry.RETRY_WINDOW
        monkeypatch.setattr(time, "time", lambda: later)
        hang_up(handler)

    with fake_node(suspend_machine, STORED) as node:
        with pytest.raises(holdfast.OutcomeUnknown):
            connect(node.url).put("a", "1")
        assert len(node.requests) == 1


def test_retry_after_beyond_timeout_ends_call(connect: Connect) -> None:
    with fake_node(problem(429, "overloaded", Retry_After="100"), STORED) as node:
        with pytest.raises(holdfast.Unavailable) as caught:
            connect(node.url).put("a", "1")
        assert (caught.value.status, caught.value.code) == (429, "overloaded")


def test_silent_node_is_avoided_and_then_probed(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_config, "AVOID_TIME", 1000)
    with fake_node(stay_silent, STORED) as first, fake_node(STORED) as second:
        store = connect([first.url, second.url])
        store.put("a", "1")
        store.put("a", "2")
        assert (len(first.requests), len(second.requests)) == (1, 2)

        monotonic = time.monotonic
        monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 1000)
        store.put("a", "3")
        store.put("a", "4")
        assert (len(first.requests), len(second.requests)) == (3, 2)


def test_slow_upload_is_not_taken_for_silence() -> None:
    request = holdfast._protocol.write_request("put", b"PUT", "a", None, None)
    request.body = bytes(1 << 20)
    nodes = [_config.Node(UNUSED, "http")] * 2

    _, _, silence = _retry.Retrier(request, nodes, time.monotonic() + 100).begin_attempt()
    assert silence == 2 + 32


@pytest.mark.parametrize(
    "altered",
    [
        reply(200, b"zipped", ETag='"1"', Content_Encoding="gzip"),
        reply(200, b"val", ETag='"1"', Content_Length="", Connection="close"),
        reply(200, b"val", ETag='"1"', Content_Length="5", Connection="close"),
        reply(404, {"code": "key-not-found"}, Holdfast_Node=""),
    ],
)
def test_read_ignores_what_proxy_has_altered(connect: Connect, altered: Step) -> None:
    with fake_node(altered, reply(200, b"value", ETag='"1"')) as node:
        entry = connect(node.url).get("a")
        assert entry
        assert entry.text == "value"


@pytest.mark.parametrize("body", [b"", b"[]", {"succeeded": True, "results": []}, {"succeeded": True, "results": [7]}])
def test_malformed_result_of_write_is_unknown(connect: Connect, body: object) -> None:
    with fake_node(reply(200, body)) as node, pytest.raises(holdfast.OutcomeUnknown, match="malformed"):
        connect(node.url).transact(then=[op.increment("a")])


def test_malformed_item_fails_list(connect: Connect) -> None:
    with fake_node(reply(200, {"items": [{"key": "a"}]})) as node, pytest.raises(holdfast.Unavailable):
        list(connect(node.url).list(values=True))


def test_update_continues_after_unknown_attempt_only_if_etag_has_changed(connect: Connect) -> None:
    read = reply(200, {"succeeded": True, "results": [{"existed": False}, {"etag": '"1"', "value": "x"}]})
    written = reply(200, {"succeeded": True, "results": [{}]})

    def update(failed_check: int) -> bool:
        failed = reply(200, {"succeeded": False, "failed_check": failed_check, "results": []})
        with fake_node(read, hang_up, failed, read, written) as node:
            return connect(node.url).update(["absent", "present"], lambda _: [op.put("absent", "1")])

    assert update(failed_check=0)
    with pytest.raises(holdfast.OutcomeUnknown):
        update(failed_check=1)


def test_batch_retries_only_what_was_not_applied(connect: Connect) -> None:
    first = [{"status": 200}, {"status": 503, "code": "unavailable"}, {"status": 504, "code": "outcome-unknown"}]
    with fake_node(reply(200, {"results": first}), reply(200, {"results": [{"status": 200, "etag": '"2"'}]})) as node:
        with pytest.raises(holdfast.BatchError) as caught:
            connect(node.url).batch(op.put(key, "1") for key in "abc")

        assert [o["key_base64"] for o in node.requests[1].json()["operations"]] == ["Yg=="]
        applied, retried, unknown = caught.value.results
        assert (applied.error, retried.error, retried.etag) == (None, None, '"2"')
        assert isinstance(unknown.error, holdfast.OutcomeUnknown)


def test_lost_retry_of_batch_makes_only_its_writes_unknown(connect: Connect) -> None:
    with fake_node(reply(200, {"results": [{"status": 200}, {"status": 503, "code": "unavailable"}]}), hang_up) as node:
        with pytest.raises(holdfast.BatchError) as caught:
            connect(node.url).batch([op.delete("a"), op.delete("b")])

        assert [type(result.error) for result in caught.value.results] == [type(None), holdfast.OutcomeUnknown]
        assert len(node.requests) == 2


def test_lock_with_long_ttl_gives_up_after_timeout_of_client(connect: Connect) -> None:
    disk_full = problem(507, "disk-full", Retry_After=str(2 * PATIENCE))
    with fake_node(problem(404, "key-not-found"), disk_full) as node:
        with pytest.raises(holdfast.Unavailable), connect(node.url).try_lock("a", ttl=3600):
            pass
        assert len(node.requests) == 2


def test_cancelled_lock_deletes_its_key() -> None:
    released = reply(200, {"succeeded": True, "results": [{}]})

    async def cancel_claim(node: FakeNode) -> None:
        async with holdfast.AsyncClient(node.url, timeout=PATIENCE) as store:
            task = asyncio.create_task(store.lock("a", ttl=PATIENCE).__aenter__())
            await asyncio.to_thread(wait_until, lambda: len(node.requests) == 2)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    with fake_node(problem(404, "key-not-found"), stay_silent, released) as node:
        asyncio.run(cancel_claim(node))
        claim, release = (request.json() for request in node.requests[1:])
        assert release["checks"][0]["value_base64"] == claim["then"][0]["value_base64"]
        assert release["then"][0]["op"] == "delete"


def test_rejected_token_is_retried_only_if_it_was_replaced(connect: Connect, tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text("\ufeffold\n", encoding="utf-8")
    with fake_node(problem(401, "unauthenticated")) as node:
        store = connect(node.url, token_file=file)
        file.write_text("new")
        with pytest.raises(holdfast.Rejected):
            store.get("a")

        file.unlink()
        with pytest.raises(holdfast.Rejected):
            store.get("a")
        assert [r.headers["Authorization"] for r in node.requests] == ["Bearer old", "Bearer new", "Bearer new"]


@pytest.mark.parametrize(
    ("nodes", "options", "message"),
    [
        ([], {}, "no nodes"),
        ("localhost", {}, "want HOST:PORT"),
        ("http://localhost:7070/v1", {}, "want HOST:PORT"),
        ("redis://localhost:6379", {}, "want HOST:PORT"),
        ("https://ada:secret@localhost:7070", {}, "user name or password"),
        ("node.invalid:7070", {"token": "secret"}, "only over https"),
        (UNUSED, {"ca_file": "ca.crt"}, "require https"),
        (UNUSED, {"token": "two secrets"}, "not a token"),
        (UNUSED, {"timeout": 0}, "above 0"),
    ],
)
def test_bad_configuration(nodes: Any, options: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message) as caught:
        holdfast.Client(nodes, **options)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    "call",
    [
        lambda store: store.put("a", 5),
        lambda store: store.put(b"a", "1"),
        lambda store: store.put("a", "1", if_match=""),
        lambda store: store.put("a", "1", if_match=None),
        lambda store: store.set_ttl("a", 1, if_match=None),
        lambda store: store.delete("a", if_match=None),
        lambda store: store.batch([op.put("a", "1", if_match=None)]),  # type: ignore[arg-type]
        lambda store: store.batch([op.set_ttl("a", 1, if_match=None)]),  # type: ignore[arg-type]
        lambda store: store.batch([op.delete("a", if_match=None)]),  # type: ignore[arg-type]
        lambda store: store.transact([op.put("a", "1")]),
        lambda store: store.put("a", "1", content_type="text\r\nIf-Match: *"),
        lambda store: store.put("a", "1", idempotency_key=""),
        lambda store: store.put("a", "1", ttl=-1),
        lambda store: store.put("a", "1", ttl=float("inf")),
        lambda store: store.update("stock", lambda _: None),
        lambda store: store.transact([check.value("a", None)]),  # type: ignore[arg-type]
        lambda store: store.watch("a", key="b"),
        lambda store: store.lock("{}a").__enter__(),
        lambda store: store.lock("a", ttl=0.5).__enter__(),
    ],
)
def test_bad_argument_sends_nothing(connect: Connect, call: Callable[[Any], object]) -> None:
    with fake_node(STORED) as node:
        with pytest.raises((TypeError, ValueError)):
            call(connect(node.url))
        assert not node.requests


def test_closed_client_rejects_calls(connect: Connect) -> None:
    with fake_node(STORED) as node:
        store = connect(node.url)
        store.close()
        with pytest.raises(holdfast.Rejected, match="closed"):
            store.put("a", "1")


def test_errors_can_pass_between_processes() -> None:
    error = holdfast.OutcomeUnknown("lost", status=504, code="outcome-unknown")
    error.idempotency_key = "k"
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), "lost", vars(error))
