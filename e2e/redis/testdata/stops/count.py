"""Usage: count.py HOST PORT KEY. It increments the key until "stop" exists, and prints the number of results."""
import sys
import time

import redis

host, port, key = sys.argv[1:]
client = redis.Redis(host, int(port))
results, stop = 0, False
while not stop:
    pipeline = client.pipeline(transaction=False).exists("stop")
    for _ in range(600):
        pipeline.incr(key)
    try:
        replies = pipeline.execute(raise_on_error=False)
        stop = replies[0] == 1
        results += sum(isinstance(reply, int) for reply in replies[1:])
    except redis.ConnectionError:
        time.sleep(0.05)
print(results)
