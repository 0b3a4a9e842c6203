"""Tests python-binary-memcached against argv[1]:argv[2]."""
import os
import sys

import bmemcached

# With a password, the client tries SASL and finds that the server does not offer it.
c = bmemcached.Client([":".join(sys.argv[1:])], "user", "password", socket_timeout=30)


def want(got, expected):
    if got != expected:
        raise SystemExit(f"got {got!r:.200}, want {expected!r:.200}")


want(c.flush_all(), True)
want(c.get("none"), None)
values = {"text": "value", "bytes": bytes(range(256)), "large": os.urandom(1_000_000),
          "empty": "", "number": 7, "list": [1, None, {"a": "b"}]}
for key, value in values.items():
    want(c.set(key, value, time=-1), True)  # -1 is the latest possible date
    want(c.get(key), value)
want(c.get_multi([*values, "none"]), values)
many = {f"many{i}": str(i) for i in range(300)}
want(c.set_multi(many), [])
want(c.get_multi(list(many)), many)
want(c.delete_multi(list(many)), True)

want(c.add("text", "x"), False)
want(c.replace("none", "x"), False)
value, unique = c.gets("text")
want(value, "value")
want(c.cas("text", "mine", unique), True)
want(c.cas("text", "late", unique), False)
want(c.get("text"), "mine")
want(c.incr("n", 5, default=10), 10)
want(c.incr("n", 5), 15)
want(c.decr("n", 20), 0)
want(c.delete("text"), True)
want(c.get("text"), None)
want(len(c.stats()), 1)
c.disconnect_all()
print("ok")
