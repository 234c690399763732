import gzip
import os
import ssl
from datetime import timedelta
from itertools import islice
from pathlib import Path

import pytest

import holdfast
from holdfast import Client, check, op

from ..conftest import Connect
from .conftest import nodes


@pytest.mark.parametrize(
    ("suffix", "value"), [("..", b""), ("a//./b +%2F", b"text"), ("\udcff", bytes(range(256))), ("é", "é".encode())]
)
def test_all_reads_return_the_same_entry(store: Client, p: str, suffix: str, value: bytes) -> None:
    key = p + suffix
    etag = store.put(key, value)
    want = holdfast.Entry(key, etag, "application/octet-stream", None, None, value)

    assert store.get(key) == want
    assert store.wait(key) == want
    assert list(store.list(p, values=True)) == [want]
    assert store.batch([op.get(key)])[0].entry == want
    assert store.transact([check.value(key, value)], [op.get(key)]).results[0].entry == want
    with store.watch(key=key, initial=True) as watch:
        event = next(watch)
        assert event.type == "item"
        assert event.entry() == want


def test_largest_value(store: Client, p: str) -> None:
    value = os.urandom(8 << 20)
    store.put(p, value)
    assert [entry.value == value for entry in store.list(p, values=True)] == [True]

    with pytest.raises(holdfast.Rejected) as caught:
        store.put(p, value + b"!")
    assert caught.value.status == 413


def test_pages_continue_after_keys_that_are_not_text(store: Client, p: str) -> None:
    keys = [p + "\udcfd", p + "\udcfe", p + "\udcff"]
    store.batch(op.put(key, "") for key in keys)
    assert [item.key for item in store.list(p, page_size=1)] == keys
    assert [item.key for item in store.list(p, page_size=1, reverse=True)] == keys[::-1]


def test_format_and_expiry(store: Client, p: str) -> None:
    zipped = gzip.compress(b"{}")
    store.put(p, "old", ttl=timedelta(hours=1))
    store.put(p, zipped, keep_ttl=True, content_type="application/json", content_encoding="gzip")
    for entry in store.get(p), next(store.list(p, values=True)):
        assert entry
        assert (entry.value, entry.content_type, entry.content_encoding) == (zipped, "application/json", "gzip")
        assert entry.expires_in == pytest.approx(3600, abs=100)

    store.put(p, "", ttl=3600)
    assert next(store.list(p, values=True)).expires_in == pytest.approx(3600, abs=100)

    etag = store.set_ttl(p, None)
    assert [(item.etag, item.expires_in) for item in store.list(p)] == [(etag, None)]
    assert [store.delete(p), store.delete(p)] == [True, False]


def test_failed_check_runs_other_branch(store: Client, p: str) -> None:
    etag = store.put(p, "1")
    result = store.transact([check.exists(p), check.etag(p, etag), check.absent(p)], [op.delete(p)], [op.increment(p)])
    assert not result
    assert (result.failed_check, result.results[0].sum) == (2, 2)


def test_update_writes_nothing_if_function_declines(store: Client, p: str) -> None:
    assert store.update([p], lambda entries: None if p in entries else [op.put(p, "first")])
    assert not store.update([p, p], lambda entries: None if p in entries else [op.put(p, "second")])


def test_wait_times_out(store: Client, p: str) -> None:
    with pytest.raises(TimeoutError):
        store.wait(p, timeout=0.05)

    etag = store.put(p, "1")
    store.set_ttl(p, 3600)
    assert store.wait(p, etag)
    with pytest.raises(TimeoutError):
        store.wait(p, store.set_ttl(p, 3600), timeout=0)


def test_watch_begins_with_its_block_and_continues_from_cursor(store: Client, p: str) -> None:
    with store.watch(p, renewals=True) as watch:
        store.put(p, "1")
        store.set_ttl(p, 0.001)
        events = list(islice((event for event in watch if event.type != "bookmark"), 4))
        cursor = watch.cursor
    assert [event.type for event in events] == ["synced", "put", "renewal", "delete"]
    assert events[3] == holdfast.DeleteEvent("delete", p, expired=True)

    store.put(p, "missed")
    with store.watch(p, cursor=cursor) as watch:
        assert any(event.type == "put" and event.text == "missed" for event in watch)


def test_client_certificate(connect: Connect, p: str) -> None:
    ca = Path(os.environ["HOLDFAST_TEST_CA"])
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(ca.with_name("client.crt"), ca.with_name("client.key"))
    assert connect(nodes().replace("https://", ""), ssl_context=context).get(p) is None

    with pytest.raises(holdfast.Rejected, match="unauthenticated"):
        connect(nodes(), ca_file=ca).get(p)


def test_empty_key_or_etag_is_rejected(store: Client, p: str) -> None:
    store.put(p, "1")
    with pytest.raises(holdfast.Rejected):
        store.delete("")
    with pytest.raises(holdfast.Rejected):
        store.batch([op.delete(p, if_match="")])
    with pytest.raises(holdfast.Rejected):
        store.transact([check.etag(p, "")], [op.delete(p)])
    with pytest.raises(holdfast.Rejected):
        store.transact(then=[op.delete(p, if_match='"0badcafe-1"')])
    assert store.get(p)


def test_bounds(store: Client, p: str) -> None:
    def take(*checks: holdfast.Check) -> bool:
        return store.transact(checks, [op.increment(p, -1)]).succeeded

    assert not take(check.at_least(p, 1))
    assert take(check.at_least(p, -(2**63)), check.at_most(p, 0))
    assert not take(check.at_most(p, -2))
