"""Tests pylibmc against argv[1]:argv[2]. argv[3] is the protocol: text or binary."""
import os
import sys

import pylibmc

binary = sys.argv[3] == "binary"
c = pylibmc.Client([":".join(sys.argv[1:3])], binary=binary, behaviors={
    "cas": True, "connect_timeout": 30000, "_poll_timeout": 30000})


def want(got, expected):
    if got != expected:
        raise SystemExit(f"got {got!r:.200}, want {expected!r:.200}")


def fails(error, call, *args):
    try:
        got = call(*args)
    except error:
        return
    raise SystemExit(f"{call.__name__}{args!r:.100} returned {got!r:.200}, want {error}")


want(c.flush_all(), True)
want(c.get("none"), None)
values = {"text": "value", "bytes": bytes(range(256)) + b"\r\nEND\r\n", "large": os.urandom(1_000_000),
          "empty": "", "number": 7, "true": True, "list": [1, None, {"a": "b"}]}
for key, value in values.items():
    want(c.set(key, value), True)
    want(c.get(key), value)
want(c.get_multi([*values, "none"]), values)
want(c.set("zipped", "0123456789" * 100_000, min_compress_len=1000), True)
want(c.get("zipped"), "0123456789" * 100_000)

many = {f"many{i}": str(i) for i in range(300)}
want(c.set_multi(many), [])
want(c.get_multi(list(many)), many)
want(c.delete_multi(list(many)), True)
want(c.get_multi(list(many)), {})

want(c.add("text", "x"), False)
want(c.add("new", "y"), True)
want(c.replace("new", "y"), True)
if binary:
    fails(pylibmc.NotFound, c.replace, "none", "y")
else:
    want(c.replace("none", "y"), False)
want(c.append("new", "z"), True)
want(c.prepend("new", "x"), True)
value, unique = c.gets("new")
want(value, "xyz")
want(c.cas("new", "mine", unique), True)
want(c.cas("new", "late", unique), False)
want(c.get("new"), "mine")

want(c.set("n", 10), True)
want(c.incr("n", 5), 15)
want(c.decr("n", 20), 0)
fails(pylibmc.NotFound, c.incr, "none")
want(c.touch("n", 1000), True)
want(c.touch("none", 1000), False)
want(c.set("gone", "x", time=-1), True)
# Times are unsigned in the binary protocol, so -1 is the latest possible date.
want(c.get("gone"), "x" if binary else None)
want(c.delete("n"), True)
want(c.delete("n"), False)
want(len(c.get_stats()), 1)
print("ok")
