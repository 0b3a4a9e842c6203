# Usage: send.py HOST PORT. See e2e/redis/conflicts_test.go.
import sys

import redis

for transaction in (False, True):
    for failing in range(3):
        pipeline = redis.Redis(sys.argv[1], int(sys.argv[2])).pipeline(transaction)
        for i in range(3):
            if i == failing:
                pipeline.set("full:key", "x" * 100_000)
            else:
                pipeline.incr(f"count:redis-py:{transaction}:{failing}:{i}")
        try:
            pipeline.execute()
        except redis.RedisError as error:
            print(error)
