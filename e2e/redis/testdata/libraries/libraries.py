"""Usage: libraries.py HOST PORT USE..."""
import sys
import threading

import django
import limits
import redis
from django.conf import settings

url = f"redis://{sys.argv[1]}:{sys.argv[2]}"
settings.configure(
    SECRET_KEY="test",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_CACHE_ALIAS="sessions",
    CACHES={
        "default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url + "/1"},
        "sessions": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url + "/2"},
    },
)
django.setup()

from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache


def sessions():
    session = SessionStore()
    session["user"] = "joe"
    session.save()
    old_key = session.session_key
    session.cycle_key()
    key = session.session_key
    assert not session.exists(old_key)
    cache.clear()
    assert SessionStore(key)["user"] == "joe"
    session.flush()
    assert "user" not in SessionStore(key)


def locks():
    client = redis.from_url(url)
    lock = client.lock("job", timeout=600)
    assert lock.acquire(blocking=False) and lock.owned()
    assert not client.lock("job").acquire(blocking=False)
    assert lock.extend(600) and client.ttl("job") > 600
    assert lock.reacquire() and client.ttl("job") <= 600
    lock.release()

    def add_watched(pipe):
        count = int(pipe.get("watched") or 0)
        pipe.multi()
        pipe.set("watched", count + 1)

    def work():
        for _ in range(10):
            with client.lock("job", timeout=600, sleep=0.001):
                client.set("guarded", int(client.get("guarded") or 0) + 1)
            client.transaction(add_watched, "watched")

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert client.mget("guarded", "watched") == [b"40", b"40"]


def limiters():
    storage = limits.storage.storage_from_string(url)
    assert storage.check()
    rate = limits.parse("2/hour")
    for strategy in "fixed-window", "fixed-window-elastic-expiry", "moving-window":
        limiter = limits.strategies.STRATEGIES[strategy](storage)
        assert [limiter.hit(rate, "joe") for _ in range(3)] == [True, True, False]
        assert limiter.get_window_stats(rate, "joe")[1] == 0
        limiter.clear(rate, "joe")
        assert limiter.test(rate, "joe")


def caches():
    assert cache.add("n", 1) and not cache.add("n", 2)
    assert cache.incr("n", 5) == 6 and cache.decr("n") == 5
    assert cache.touch("n", 900) and cache.ttl("n") > 300
    assert cache.persist("n") and cache.ttl("n") is None
    values = {"page:1": {"a": 1}, "page:" + "x" * 300: b"\xff"}
    cache.set_many(values)
    assert cache.get_many([*values, "absent"]) == values
    assert len(list(cache.iter_keys("page:*"))) == 2
    assert cache.keys("n*") == ["n"]
    assert cache.delete_pattern("page:*") == 2
    assert cache.get_many(values) == {}
    with cache.lock("lock"):
        assert cache.has_key("lock")
    cache.clear()
    assert cache.get("n") is None


for use in sys.argv[3:]:
    globals()[use]()
print("ok")
