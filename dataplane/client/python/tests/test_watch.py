import asyncio
import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler
from itertools import islice
from typing import Any

import pytest

import holdfast
from holdfast._events import LagTimer, Progress
from holdfast._protocol import MALFORMED

from .conftest import PATIENCE, Connect, wait_until
from .fake_node import fake_node, problem, reply, stay_silent, stream

SYNCED = {"events": [{"type": "synced"}], "cursor": "c0"}


def item(key: str) -> dict[str, Any]:
    return {"type": "item", "key": key, "etag": '"1"', "value": "0"}


def put(key: str, partition: int, sequence: int) -> dict[str, Any]:
    return item(key) | {"type": "put", "value": str(sequence), "partition": partition, "sequence": sequence}


def message(*events: object, **fields: object) -> dict[str, Any]:
    return {"events": list(events), **fields}


def names(events: Any) -> list[str]:
    return [f"{event.type} {getattr(event, 'key', '')}".strip() for event in events]


def test_resumed_watch_neither_loses_nor_repeats(connect: Connect) -> None:
    transaction = message(put("a", 1, 5), put("b", 1, 5))
    cut_off = json.dumps(message(put("c", 1, 6), cursor="c2")).encode()
    with (
        fake_node(stream(SYNCED, transaction, cut_off), stream(transaction, cut_off + b"\n", then=stay_silent)) as node,
        connect(node.url).watch("") as watch,
    ):
        assert names(islice(watch, 4)) == ["synced", "put a", "put b", "put c"]
        assert node.requests[1].json()["cursor"] == "c0"
        assert watch.cursor == "c2"


def test_watch_without_cursor_starts_over(connect: Connect) -> None:
    with (
        fake_node(stream(message(item("a"), cursor="early")), stream(message(item("b")), SYNCED)) as node,
        connect(node.url).watch("", initial=True) as watch,
    ):
        assert names(islice(watch, 4)) == ["item a", "resync", "item b", "synced"]
        assert "cursor" not in node.requests[1].json()


def test_cursor_does_not_pass_undelivered_events(connect: Connect) -> None:
    with (
        fake_node(stream(message(put("a", 1, 1), put("b", 1, 1), cursor="c1"), then=stay_silent)) as node,
        connect(node.url).watch("", cursor="c0") as watch,
    ):
        assert [watch.cursor for _ in islice(watch, 2)] == ["c0", "c1"]


def test_stream_may_be_silent_for_longer_than_its_opening(connect: Connect) -> None:
    def send_late(handler: BaseHTTPRequestHandler) -> None:
        time.sleep(2.5)
        handler.wfile.write(json.dumps(message(put("late", 1, 1))).encode() + b"\n")

    with (
        fake_node(stream(SYNCED, then=send_late)) as first,
        fake_node(stream(message(put("moved", 1, 1)))) as second,
        connect([first.url, second.url]).watch("") as watch,
    ):
        assert names(islice(watch, 2)) == ["synced", "put late"]


def test_aged_watch_does_not_move_to_node_that_is_cut_off(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(holdfast._config, "AVOID_TIME", 0)
    aged = message({"type": "end", "reason": "max-age"})
    with (
        fake_node(problem(503, "unavailable"), reply(503)) as first,
        fake_node(stream(SYNCED, aged), stream(message(put("a", 1, 1)), then=stay_silent)) as second,
        connect([first.url, second.url]).watch("") as watch,
    ):
        assert names(islice(watch, 2)) == ["synced", "put a"]
        assert [request.path for request in first.requests] == ["/v1/watch", "/readyz"]


def test_watch_leaves_node_that_lacks_most_partitions(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LagTimer, "FIRST_PATIENCE", 0)
    some, most = (message({"type": "bookmark", "behind": behind, "partitions": 4}) for behind in ([0, 1], [0, 1, 2]))
    with (
        fake_node(stream(SYNCED, some, most, then=stay_silent)) as first,
        fake_node(stream(message(put("a", 1, 1)), then=stay_silent)) as second,
        connect([first.url, second.url]).watch("") as watch,
    ):
        events = list(islice(watch, 4))
        assert names(events) == ["synced", "bookmark", "bookmark", "put a"]
        assert [getattr(event, "is_current", None) for event in events] == [True, False, False, None]


def test_rejection_ends_watch(connect: Connect) -> None:
    with fake_node(stream(SYNCED), problem(403, "permission-denied")) as node, connect(node.url).watch("") as watch:
        assert next(watch).type == "synced"
        with pytest.raises(holdfast.Rejected, match="permission-denied"):
            next(watch)


def test_watch_that_cannot_begin_fails_with_the_reason(connect: Connect) -> None:
    with fake_node(stream(message({"type": "end", "reason": "too-many-watchers", "detail": "busy"}))) as node:
        with pytest.raises(holdfast.Unavailable, match="busy") as caught:
            connect(node.url, timeout=1).watch("").__enter__()
        assert caught.value.code == "too-many-watchers"


@pytest.mark.parametrize("closed", ["watch", "client"])
def test_closing_ends_blocked_iteration(connect: Connect, closed: str) -> None:
    with fake_node(stream(SYNCED, then=stay_silent)) as node, ThreadPoolExecutor() as threads:
        store = connect(node.url)
        with store.watch("") as watch:
            next(watch)
            rest = threads.submit(lambda: next(watch, None))
            wait_until(lambda: watch._is_reading)

            (watch if closed == "watch" else store).close()
            # Without the interruption, the silence would end the read only after 25 s.
            assert type(rest.exception(20)) is (type(None) if closed == "watch" else holdfast.Rejected)


def test_loop_without_context_frees_its_connection(connect: Connect) -> None:
    disconnected = threading.Event()

    def await_disconnect(handler: BaseHTTPRequestHandler) -> None:
        stay_silent(handler)
        disconnected.set()

    with fake_node(stream(SYNCED, then=await_disconnect)) as node:
        assert any(event.type == "synced" for event in connect(node.url).watch(""))
        assert disconnected.wait(PATIENCE)


def test_cancelled_read_resumes() -> None:
    async def watch(url: str) -> None:
        async with holdfast.AsyncClient(url, timeout=PATIENCE) as store, store.watch("") as events:
            await anext(events)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(events), 0.05)
            assert names([await anext(events)]) == ["put a"]

    with fake_node(stream(SYNCED, then=stay_silent), stream(message(put("a", 1, 1)))) as node:
        asyncio.run(watch(node.url))


def test_changes_are_withheld_until_released_even_across_streams() -> None:
    progress = Progress("c0")
    assert progress.advance(message(put("bob", 5, 31), released=[]))[0] == []

    progress.is_first_message = True
    assert progress.advance(message(put("bob", 5, 31), released=[]))[0] == []
    events, _ = progress.advance(message({"type": "bookmark"}, put("ada", 2, 18), released=[[5, 31], [2, 18]]))
    assert names(events) == ["put bob", "put ada", "bookmark"]


def test_message_without_release_releases_its_replayed_changes_once() -> None:
    progress = Progress("c0")
    progress.advance(message(put("a", 0, 1), released=[]))
    assert names(progress.advance(message(put("a", 0, 1)))[0]) == ["put a"]
    assert names(progress.advance(message(put("a", 0, 1)))[0]) == []


def test_resync_discards_withheld_changes_and_sequences() -> None:
    progress = Progress("c0")
    progress.advance(message(put("old", 1, 9), released=[]))
    progress.advance(message({"type": "resync"}, {"type": "synced"}))
    assert names(progress.advance(message(put("new", 1, 2), released=[[1, 9], [1, 2]]))[0]) == ["put new"]


def test_mirror_keeps_last_complete_view(connect: Connect) -> None:
    first = stream(message(item("a")), SYNCED)
    unfinished = stream(message({"type": "resync"}, item("b")))
    with fake_node(first, unfinished, problem(403, "permission-denied")) as node, connect(node.url).mirror() as mirror:
        views = iter(mirror)
        assert list(next(views)) == ["a"]
        with pytest.raises(holdfast.Rejected):
            next(views)

        assert list(mirror.view) == ["a"]
        assert node.requests[0].headers["Prefer"] == "whole-transactions"


def test_damaged_messages_raise_only_expected_errors() -> None:
    valid = message(
        item("a"),
        put("b", 1, 2) | {"refreshed": True},
        {"type": "delete", "key_base64": "/w==", "partition": 1, "sequence": 3},
        {"type": "bookmark", "behind": [1], "partitions": 2},
        {"type": "end", "reason": "leaving", "retry_after": 1},
        released=[[1, 2]],
        cursor="c",
    )
    generator = random.Random(1)
    outcomes = set()
    for _ in range(2000):
        damaged = json.loads(json.dumps(valid))
        fields = generator.choice([damaged, *damaged["events"]])
        fields[generator.choice(list(fields))] = generator.choice(
            [None, -1, 1e999, "", "\udc80", [], [[]], {}, {"": 1}]
        )
        try:
            progress = Progress("c")
            progress.is_first_message = False
            progress.advance(damaged)
            outcomes.add("accepted")
        except MALFORMED:
            outcomes.add("malformed")
    assert outcomes == {"accepted", "malformed"}
