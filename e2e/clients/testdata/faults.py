"""Runs the operations of e2e/clients/libraries_test.go with pylibmc (libmemcached) or bmemcached."""
import os
import sys

import pylibmc

setting, prefix, *servers = sys.argv[1:]
behaviors = {"tcp_nodelay": True, "connect_timeout": 60000, "_poll_timeout": 60000}
if "failover" in setting:
    # Eject a server after one failure, for longer than the test runs.
    behaviors |= {"ketama": True, "remove_failed": True, "failure_limit": 1,
                  "retry_timeout": 1, "dead_timeout": 3600}
login = {"username": "app", "password": os.environ["APP_PASSWORD"]} if "APP_PASSWORD" in os.environ else {}
errors = [pylibmc.Error]
if setting == "bmemcached":
    import bmemcached
    errors.append(bmemcached.exceptions.MemcachedException)
    c = bmemcached.Client(servers, socket_timeout=60, **login)
    c.set_multi = lambda values: [key for key, value in values.items() if not c.set(key, value)]
else:
    c = pylibmc.Client(servers, binary="binary" in setting, behaviors=behaviors, **login)


def result_code(got, value):
    # The library returns bytes for values that another client stored.
    return "-" if got is None else "." if got in (value, value.encode()) else "X"


def run_op(op, values):
    """Runs one operation, batched if the library supports it, and returns the result codes."""
    try:
        if op == "set":
            failed = c.set_multi(values)
            return "".join("E" if key in failed else "." for key in values)
        if op == "multi":
            got = c.get_multi(list(values))
        else:
            got = {key: c.get(key) for key in values}
        return "".join(result_code(got.get(key), value) for key, value in values.items())
    except tuple(errors):
        return "E" * len(values)


for line in sys.stdin:
    op, first, end = line.split()
    step = 1 if op == "get" else 100
    results = []
    for i in range(int(first), int(end), step):
        keys = [f"{prefix}{j}" for j in range(i, min(i + step, int(end)))]
        results.append(run_op(op, {key: f"{key} " * 50 for key in keys}))
    print("".join(results), flush=True)
