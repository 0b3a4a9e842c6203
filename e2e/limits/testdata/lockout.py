"""Loads that must lock no client out. Usage: lockout.py SCENARIO MEMCACHED_ADDRESS REDIS_ADDRESS"""

import resource
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier, Event

import redis
from pymemcache.client.base import Client

MEMCACHED, REDIS = [(host, int(port)) for host, port in (a.split(":") for a in sys.argv[2:])]
LARGE = b"v" * 1_000_000
LOAD_SECONDS = 12


def connect_memcached(timeout=120):
    return Client(MEMCACHED, connect_timeout=timeout, timeout=timeout, default_noreply=False)


def connect_redis(timeout=120):
    return redis.Redis(*REDIS, socket_timeout=timeout, socket_connect_timeout=timeout)


def run_beside_new_clients(workers, work):
    """Each worker repeats work, while 50 new clients per second store a key."""
    began = time.monotonic()
    stop = Event()

    def repeat(worker):
        client, done = connect_redis(5), 0
        while not stop.is_set():
            done += work(client, worker)
        return done

    def visit(i):
        client, start = connect_redis(5), time.monotonic()
        assert client.set(f"new{i}", "v")
        client.connection_pool.disconnect()
        return time.monotonic() - start

    with ThreadPoolExecutor(workers + 100) as pool:
        visits = []
        try:
            load = [pool.submit(repeat, w) for w in range(workers)]
            # Starting the threads can take longer than LOAD_SECONDS, so that time does not count.
            end = time.monotonic() + LOAD_SECONDS
            while time.monotonic() < end:
                visits.append(pool.submit(visit, len(visits)))
                time.sleep(0.02)
        finally:
            stop.set()
        seconds = time.monotonic() - began
        slowest = max(v.result() for v in visits)
        print(f"{sum(w.result() for w in load) / seconds:.0f} sets/s; {len(visits)} new clients took up to {slowest:.2f} s")


def many_writers():
    run_beside_new_clients(800, lambda client, worker: client.set(f"k{worker}", "v" * 1000))


def impatient_pipelines():
    def send(client, worker):
        """Gives up after a second in total, which the library's timeout for each read would not."""
        with socket.create_connection(REDIS, 1) as s:
            s.sendall(b"".join(b"SET k%d.%d %s\r\n" % (worker, i, LARGE[:100]) for i in range(500)))
            received, end = 0, time.monotonic() + 1
            try:
                while received < 500 * len("+OK\r\n") and time.monotonic() < end:
                    s.settimeout(max(end - time.monotonic(), 0.001))
                    received += len(s.recv(4096))
            except socket.timeout:
                pass
            return received // len("+OK\r\n")

    run_beside_new_clients(100, send)


def stall(clients, request):
    victim, stalled = connect_memcached(10), []
    victim.set("large", LARGE)
    slowest = {30_000: 0, len(LARGE): 0}
    for _ in range(clients):
        stalled.append(socket.create_connection(MEMCACHED))
        stalled[-1].sendall(request)
    for _ in range(40):
        time.sleep(0.1)
        for size in slowest:
            start = time.monotonic()
            assert victim.set("victim", LARGE[:size]) and victim.get("victim") == LARGE[:size]
            slowest[size] = max(slowest[size], round(time.monotonic() - start, 3))
    print(f"beside {clients} stalled clients, the slowest set and get by size: {slowest}")


def stalled_readers():
    for clients in 30, 150:
        stall(clients, b"get large\r\n" * 12)


def stalled_writers():
    stall(150, b"set k 0 0 1000000\r\n" + LARGE[:600_000])


def get_in_pipeline(count, key):
    pipeline = connect_redis().pipeline(transaction=False)
    pipeline.set(key, LARGE[:500])
    for _ in range(count):
        pipeline.get(key)
    return pipeline.execute(raise_on_error=False)[1:]


def long_pipeline():
    assert get_in_pipeline(50_000, "k" * 200) == [LARGE[:500]] * 50_000


def longest_pipelines():
    assert get_in_pipeline(1_000_000, "k" * 80) == [LARGE[:500]] * 1_000_000
    assert connect_memcached().set_many({f"k{i}": LARGE[:80] for i in range(1_000_000)}) == []


def excessive_pipeline():
    replies = get_in_pipeline(300_000, "k" * 200)
    served = replies.count(LARGE[:500])
    assert 0 < served < len(replies) == 300_000
    assert all("not applied: the pipeline exceeds" in str(e) for e in replies[served:])


def simultaneous_touches():
    start = Barrier(100)

    def touch(i):
        client = connect_redis()
        client.set(f"large{i}", LARGE)
        start.wait()
        return client.getex(f"large{i}", ex=100) == LARGE

    with ThreadPoolExecutor(100) as pool:
        assert all(pool.map(touch, range(100)))


def too_many_clients():
    clients, errors = [redis.Connection(*REDIS) for _ in range(1300)], []
    for client in clients:
        try:
            client.send_command("PING")
            client.read_response()
        except redis.ConnectionError as e:
            errors.append(str(e))
    assert errors == ["max number of clients reached"] * (1300 - 1024), set(errors)


# By default, each of the 800 threads polls for the interpreter's lock every 5 ms, which starves the servers.
sys.setswitchinterval(1)
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
globals()[sys.argv[1]]()
print("ok")
