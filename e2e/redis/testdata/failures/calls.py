"""Usage: calls.py HOST REDIS_PORT MEMCACHED_PORT. See e2e/redis/library_failures_test.go."""
import sys
from uuid import uuid4

import django
import limits
import redis
from django.conf import settings

host, port, memcached_port = sys.argv[1:]
url = f"redis://{host}:{port}"
is_current = django.VERSION[0] >= 4
backend = "django.core.cache.backends.redis.RedisCache" if is_current else "django_redis.cache.RedisCache"
settings.configure(SECRET_KEY="test", CACHES={"default": {"BACKEND": backend, "LOCATION": url, "TIMEOUT": None}})

from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache


def report(name, call):
    try:
        print(f"{name}: {'true' if call() else 'false'}")
    except Exception as e:
        print(f"{name}: error")
        print(name, repr(e), file=sys.stderr)


session_key = SessionStore.cache_key_prefix + "sessionid"
report("Django set", lambda: cache.set(session_key, {"user": "joe"}) is not False)
report("Django get", lambda: cache.get(session_key))
report("Django set_many", lambda: not cache.set_many({"a": 1, "b": 2}))
report("Django get_many", lambda: cache.get_many(["a", "b"]))
report("Django read session", lambda: SessionStore("sessionid").get("user"))
report("Django write session", lambda: SessionStore().save() is None)
report("redis-py lock", lambda: redis.from_url(url).lock(uuid4().hex).acquire(blocking=False))
storage = limits.storage.storage_from_string(url)
for strategy in "fixed-window", "moving-window":
    limiter = limits.strategies.STRATEGIES[strategy](storage)
    report(f"limits, {strategy}", lambda: limiter.hit(limits.parse("1/hour"), uuid4().hex))

if not is_current:
    import bmemcached
    import pylibmc
    import pymemcache

    server = f"{host}:{memcached_port}"
    for name, connect in {
        "pymemcache, default_noreply=False": lambda: pymemcache.Client(server, default_noreply=False),
        "pylibmc, text": lambda: pylibmc.Client([server], behaviors={"_poll_timeout": 60000}),
        "pylibmc, binary": lambda: pylibmc.Client([server], binary=True, behaviors={"_poll_timeout": 60000}),
        "bmemcached": lambda: bmemcached.Client([server], socket_timeout=60),
    }.items():
        report(f"{name}, set", lambda: connect().set("python", b"v"))
        report(f"{name}, get", lambda: connect().get("python"))
        report(f"{name}, get_multi", lambda: connect().get_multi(["python", "absent"]))
    report("pymemcache, set", lambda: pymemcache.Client(server).set("noreply", b"v"))
