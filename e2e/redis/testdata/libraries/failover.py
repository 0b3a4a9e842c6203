"""Usage: failover.py HOST PORT. It needs the current releases of its libraries."""
import sys

import limits
import redis
from django.conf import settings
from django.core.cache import cache

url = f"redis://{sys.argv[1]}:{sys.argv[2]}"
settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url + "/5"}})
limiter = limits.strategies.MovingWindowRateLimiter(limits.storage.storage_from_string(url))
rate = limits.parse("3/hour")
values = {f"name{i}": i for i in range(20)}
assert all(limiter.hit(rate, name, cost=2) for name in values)
cache.set_many(values, 600)

print("midway", flush=True)
sys.stdin.read()

for name in values:
    assert limiter.get_window_stats(rate, name).remaining == 1
    assert [limiter.hit(rate, name), limiter.hit(rate, name)] == [True, False]
    limiter.clear(rate, name)
    assert limiter.test(rate, name)
assert cache.get_many(values) == values
cache.clear()
assert cache.get_many(values) == {}
pipeline = redis.from_url(url + "/5", protocol=3).pipeline()
assert pipeline.incr("a").zadd("b", {"m": 1.5}).zrange("b", 0, -1, withscores=True).execute() == [1, 1, [[b"m", 1.5]]]
print("ok")
