# Sends a steady load with pymemcache; see e2e/clients/steady_load_test.go.
import sys
import time

from pymemcache.client.base import Client
from pymemcache.exceptions import MemcacheServerError

prefix, server = sys.argv[1:]
host, port = server.split(":")
client = Client((host, int(port)), connect_timeout=60, timeout=60, no_delay=True)
last, in_doubt = {}, {}  # by key: the last acknowledged value, and the values in doubt


def step(i):
    key = f"{prefix}{i // 2 % 10}"
    try:
        if i % 2:
            value = client.get(key)
            return "." if value == last.get(key) or value in in_doubt.get(key, []) else "X"
        value = str(i).encode()
        in_doubt.setdefault(key, []).append(value)
        client.set(key, value, noreply=False)
        in_doubt[key].pop()
        last[key] = value
        return "."
    except MemcacheServerError as e:
        return "?" if b"in doubt" in e.args[0] else "F"
    except Exception as e:
        print(key, repr(e), file=sys.stderr, flush=True)
        return "E"


for line in sys.stdin:
    _, first, end = line.split()
    results, max_latency = "", 0
    for i in range(int(first), int(end)):
        start = time.monotonic()
        results += step(i)
        latency = time.monotonic() - start
        max_latency = max(max_latency, latency)
        time.sleep(max(0, 0.02 - latency))
    print(results, int(max_latency * 1000), flush=True)
