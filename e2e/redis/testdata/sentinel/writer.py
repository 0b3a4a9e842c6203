"""Usage: writer.py PREFIX HOST... It prints each acknowledged key."""
import sys
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

# By default, redis-py 7 retries a dead sentinel for several seconds before it tries the next.
sentinels = redis.Sentinel([(host, 26379) for host in sys.argv[2:]],
                           sentinel_kwargs={"socket_timeout": 0.5, "retry": Retry(NoBackoff(), 0)})
client = sentinels.master_for("mymaster", socket_timeout=3)
for i in range(100_000):
    try:
        client.set(f"{sys.argv[1]}:{i}", 1)
        print(f"{sys.argv[1]}:{i}", flush=True)
    except redis.RedisError as error:
        print(repr(error), file=sys.stderr)
    time.sleep(0.02)
