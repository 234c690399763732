from concurrent.futures import ThreadPoolExecutor

from holdfast import Client, op

from ..conftest import PATIENCE


def test_mirror_follows_changes_and_renewals(store: Client, p: str) -> None:
    store.batch([op.put(p + "a", "1"), op.put(p + "b", "2")])
    with store.mirror(p) as mirror:
        first = mirror.view
        store.delete(p + "a")
        etag = store.set_ttl(p + "b", 3600)
        view = next(view for view in mirror if len(view) == 1 and view[p + "b"].etag == etag)

        assert view[p + "b"].text == "2"
        assert sorted(first) == [p + "a", p + "b"]
        assert mirror.age < PATIENCE

    assert list(mirror) == [view]


def test_mirror_shows_whole_transactions(store: Client, p: str) -> None:
    keys = [f"{p}{n}" for n in range(8)]
    store.batch(op.put(key, "0") for key in keys)
    with store.mirror(p) as mirror, ThreadPoolExecutor(1) as threads:
        writes = [threads.submit(store.transact, then=[op.increment(key) for key in keys]) for _ in range(50)]
        for view in mirror:
            values = {entry.text for entry in view.values()}
            assert len(values) == 1
            if values == {"50"}:
                break
        assert all(write.result() for write in writes)
