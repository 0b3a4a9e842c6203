"""Usage: order.py pymemcache|redis WRITER_ADDRESS READER_ADDRESS POINTERS

One process pipelines a new version of some records, and then of a pointer to each. Another reads the pointers, and then
the records, until it has seen POINTERS new pointers. It prints "ok" if no record was missing.
"""
import itertools
import multiprocessing
import random
import sys
import uuid

library, writer_address, reader_address, wanted = sys.argv[1:]
PAIRS = 60
prefix = uuid.uuid4().hex[:8]
records = [f"{prefix}:record:{i}" for i in range(PAIRS)]
pointers = [f"{prefix}:pointer:{i}" for i in range(PAIRS)]
keys = records + pointers


def connect(address):
    """Returns a function that pipelines a version to all keys, and one that reads the versions of some."""
    host, port = address.rsplit(":", 1)
    if library == "pymemcache":
        from pymemcache.client.base import Client

        client = Client((host, int(port)), no_delay=True)

        def write(version):
            client.set_many({key: version for key in keys})  # With noreply, by default
            client.version()

        def read(names):
            found = client.get_many(names)
            return [int(found.get(name, 0)) for name in names]

        return write, read

    import redis

    client = redis.Redis(host, int(port))

    def write(version):
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            if version % 2 == 0:
                pipeline.set(key, version)
            else:
                pipeline.incr(key)
        pipeline.execute()

    return write, lambda names: [int(value or 0) for value in client.mget(names)]


def run_writer():
    write, _ = connect(writer_address)
    for version in itertools.count(1):
        write(version)


writer = multiprocessing.get_context("fork").Process(target=run_writer, daemon=True)
writer.start()
_, read = connect(reader_address)
previous, seen, missing = [0] * PAIRS, 0, 0
while seen < int(wanted):
    # A read of all pointers would wait for the slowest node, so one pointer announces the version.
    pointer = random.choice(pointers)
    while (version := read([pointer])[0]) <= max(previous):
        if not writer.is_alive():
            sys.exit("the writer has failed")
    missing += sum(found < version for found in read(records))
    versions = read(pointers)
    missing += sum(found < max(versions) for found in read(records))
    seen += sum(new > old for new, old in zip(versions, previous))
    previous = versions
print(f"{missing} of {seen} records were missing")
if missing == 0:
    print("ok")
