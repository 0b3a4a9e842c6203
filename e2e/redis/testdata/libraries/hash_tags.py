# Usage: hash_tags.py HOST PORT. Database 1 needs --hash-tags.
import sys
from concurrent.futures import ThreadPoolExecutor

import limits

storage = limits.storage.storage_from_string(f"redis://{sys.argv[1]}:{sys.argv[2]}/1")
limiter = limits.strategies.SlidingWindowCounterRateLimiter(storage)
rate = limits.parse("20/day")
with ThreadPoolExecutor(8) as pool:
    assert sum(pool.map(lambda _: limiter.hit(rate, "joe"), range(50))) == 20
assert limiter.get_window_stats(rate, "joe").remaining == 0
assert limiter.hit(rate, "ann", cost=5) and limiter.get_window_stats(rate, "ann").remaining == 15
limiter.clear(rate, "joe")
assert limiter.test(rate, "joe")
print("ok")
