import time

import pytest

import holdfast
from holdfast import Client, op

from ..conftest import PATIENCE


def test_lock_is_released_after_exception(store: Client, p: str) -> None:
    with pytest.raises(KeyError), store.lock(p, ttl=PATIENCE):
        raise KeyError
    assert store.lock_owner(p) is None


def test_others_give_up(store: Client, p: str) -> None:
    with store.lock(p, ttl=PATIENCE, value="host 1") as lock:
        assert store.lock_owner(p) == holdfast.LockOwner("host 1", lock.token)
        assert not lock.wait_lost(0)
        with store.try_lock(p) as other:
            assert other is None
        with pytest.raises(TimeoutError, match="another owner"), store.lock(p, timeout=0.1):
            pass


def test_block_that_has_lost_its_lock_raises(store: Client, p: str) -> None:
    def work() -> None:
        with store.lock(p, ttl=5) as lock:
            store.delete(f"{{{p}}}lock")
            assert not store.transact([lock.check], [op.put(p, "late")])
            assert lock.wait_lost(PATIENCE)

    with pytest.raises(holdfast.LockLost):
        work()


def test_lock_is_lost_at_once_when_machine_wakes(store: Client, p: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with store.lock(p, ttl=1000) as lock:
        later = time.time() + 800
        monkeypatch.setattr(time, "time", lambda: later)
        assert not lock.is_held

        monkeypatch.undo()
        assert not lock.is_held
        lock.release()


def test_token_expires_only_while_owners_ask_for_it(store: Client, p: str) -> None:
    with store.lock(p, ttl=100, token_ttl=1000) as first:
        (token,) = store.list(f"{{{p}}}token")
        assert token.expires_in == pytest.approx(1100, abs=PATIENCE)

    with store.lock(p, ttl=100) as second:
        (token,) = store.list(f"{{{p}}}token")
        assert token.expires_in is None
        assert second.token > first.token
