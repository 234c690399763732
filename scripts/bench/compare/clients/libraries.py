"""Uses a library. ../libraries.go describes the arguments."""
import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis

port, name, step = sys.argv[1:]
url = f"redis://127.0.0.1:{port}/0"
key = f"k{time.time_ns()}"


def redis_py_lock_core():
    a, b = (redis.from_url(url).lock(key, timeout=30) for _ in "ab")
    assert a.acquire() and not b.acquire(blocking=False)
    a.extend(5)
    a.reacquire()
    a.release()
    assert b.acquire(blocking=False)


def limit(strategy):
    import limits
    l = getattr(limits.strategies, strategy)(limits.storage.storage_from_string(url))
    rate = limits.parse("2/hour")
    assert [l.hit(rate, key, strategy) for _ in range(3)] == [True, True, False]
    assert l.get_window_stats(rate, key, strategy)[1] == 0


def limits_core():
    limit("FixedWindowRateLimiter")


def limits_more():
    limit("SlidingWindowCounterRateLimiter")
    limit("MovingWindowRateLimiter")


def cache(backend):
    from django.conf import settings
    settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": url, "KEY_PREFIX": key}})
    from django.core.cache import cache
    return cache


def cache_core(c):
    c.set("a", 1)
    assert c.add("b", "x") and not c.add("b", "y") and c.touch("a", 99) and c.incr("a") == 2
    assert c.get_many(["a", "b"]) == {"a": 2, "b": "x"}
    c.delete_many(["a", "b"])
    assert c.get("a") is None
    c.set("n", 0)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: c.incr("n"), range(400)))
    assert c.get("n") == 400, f"400 calls of incr() without an error counted {c.get('n')}"


MANY = 2000


def cache_more(c):
    values = {f"k{i}": i for i in range(MANY)}
    c.set_many(values)
    assert c.get_many(values) == values
    c.clear()
    assert c.get_many(values) == {}
    c.set_many(values)


def django_core():
    cache_core(cache("django.core.cache.backends.redis.RedisCache"))


def django_more():
    cache_more(cache("django.core.cache.backends.redis.RedisCache"))


def django_redis_core():
    cache_core(cache("django_redis.cache.RedisCache"))


def django_redis_more():
    c = cache("django_redis.cache.RedisCache")
    cache_more(c)
    assert c.delete_pattern("*") == MANY
    with c.lock("l", timeout=30):
        pass


def flask_caching_core():
    import flask
    import flask_caching
    c = flask_caching.Cache(flask.Flask(key), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url, "CACHE_KEY_PREFIX": key})
    calls = itertools.count()

    @c.memoize()
    def count():
        return next(calls)

    assert [count(), count()] == [0, 0]
    c.delete_memoized(count)
    assert count() == 1
    c.set_many({f"item{i}": i for i in range(MANY)})
    assert c.get("item999") == 999
    assert c.clear() and c.get("item999") is None


def flask_session_core():
    import flask
    import flask_session
    app = flask.Flask(key)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(url))
    flask_session.Session(app)

    @app.get("/")
    def count():
        flask.session["n"] = flask.session.get("n", 0) + 1
        return str(flask.session["n"])

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(3)] == ["1", "2", "3"]


globals()[f"{name}_{step}".replace("-", "_")]()
