package sweep

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

// expiryTimes runs the sweeper for d, and returns when it has called Expire, relative to the start.
func (f *fixture) expiryTimes(d time.Duration) (times []time.Duration) {
	start, expire := time.Now(), f.Expire
	var mu sync.Mutex
	f.Expire = func(keys [][]byte) {
		mu.Lock()
		times = append(times, time.Since(start))
		mu.Unlock()
		expire(keys)
	}
	f.runFor(d)
	f.Expire = expire
	return times
}

// An item expires at its expiration time and not before, in the index and in a scan.
func TestItemExpiresAtItsTime(t *testing.T) {
	for _, isScan := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			for i, expiry := range []int64{in(0), in(time.Millisecond)} {
				f.put(testBucket, fmt.Sprint("key", i), item(currentEpoch(), expiry))
				f.put(testBucket, fmt.Sprint("cart:", i), eventual(value(10, currentEpoch(), expiry)))
			}
			if isScan {
				f.top.Store(nextFlush())
			}
			f.mustSweep(testBucket)
			f.expect("key0", "tombstone")
			f.expect("cart:0", "deleted")
			f.expect("key1", "item")
			f.expect("cart:1", "value")
		})
	}
}

func TestTimesOfExpiration(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	takeOver := func(isNeeded bool) func(*fixture) {
		return func(f *fixture) {
			f.isFollower.Store(true)
			f.ShouldTakeOver = func(kv.Bucket) bool { return isNeeded }
		}
	}
	fill := func(f *fixture) { f.space.Full = true }
	fail := func(f *fixture) { f.canExpire = func(string) bool { return false } }
	unverified := func(f *fixture) { f.on("Recheck", func() error { return errInjected }) }
	slow := func(f *fixture) { f.delay("Expire", 600*ms) }
	later := func(f *fixture) { f.put(testBucket+1, "later", expiringItem(1600*ms)) }
	type steps = []func(*fixture)
	type times = []time.Duration
	for name, tc := range map[string]struct {
		prepare    steps
		ttls, want times
	}{
		"at the next poll":              {nil, times{s, 1300 * ms}, times{s, 2 * s}},
		"on time if full":               {steps{fill}, times{1300 * ms}, times{1300 * ms}},
		"after the minimum pause":       {steps{fill}, times{s, s + ms}, times{s, s + minUrgentDelay}},
		"at the earlier time if full":   {steps{fill, later}, times{1300 * ms}, times{1300 * ms, 1600 * ms}},
		"after a pause for clients":     {steps{slow}, times{s, 2 * s}, times{s, 4 * s}},
		"without a pause if full":       {steps{slow, fill}, times{s, 1700 * ms}, times{s, 1700 * ms}},
		"after a backoff":               {steps{fail}, times{s}, times{s, 11 * s}},
		"after a backoff if unverified": {steps{fail, unverified}, times{s}, times{s, 11 * s}},
		"after a backoff if full":       {steps{fail, fill}, times{s}, times{s, 11 * s}},
		"never at a follower":           {steps{takeOver(false)}, times{s}, nil},
		"late after a takeover":         {steps{takeOver(true)}, times{s, 3 * s}, times{11 * s, 13 * s}},
		"at a poll after a takeover":    {steps{takeOver(true), fill}, times{1300 * ms}, times{12 * s}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			for i, ttl := range tc.ttls {
				f.put(testBucket, fmt.Sprint("key", i), expiringItem(ttl))
			}
			for _, prepare := range tc.prepare {
				prepare(f)
			}
			if got := f.expiryTimes(15 * s); !slices.Equal(got, tc.want) {
				t.Errorf("%s: got %v, want %v", name, got, tc.want)
			}
		})
	}
}

// A scan limits the bytes of the values in one call of Expire.
func TestScanLimitsBytesPerExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		rec := expiringItem(0)
		rec.Item.Value = make([]byte, maxExpireBytes/2)
		f.putMany(testBucket, "key", 3, rec)
		f.top.Store(nextFlush())
		if f.mustSweep(testBucket); f.calls["Expire"] != 2 {
			t.Errorf("got %d calls, want 2", f.calls["Expire"])
		}
	})
}

// Sweep handles more entries than one cycle takes, for as long as each cycle removes one.
func TestSweepContinuesWhileItMakesProgress(t *testing.T) {
	const count = maxExpirePerBucket + 1
	last := fmt.Sprint("key", 10_000+count-1)
	large := make([]byte, maxExpireBytes/64)
	for name, tc := range map[string]struct {
		prefix    string
		value     []byte
		removable int // The number of the only other key that can be removed, or -1
		want      string
	}{
		"first item":       {"key", nil, 0, "tombstone"},
		"first large item": {"key", large, 0, "tombstone"},
		"later large item": {"key", large, count - 2, "tombstone"},
		"leftover":         {"cart:", nil, -1, "tombstone"},
		"stale entry":      {"stale", nil, -1, "tombstone"},
		"no progress":      {"key", nil, -1, "item"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			rec := expiringItem(0)
			rec.Item.Value = tc.value
			if tc.prefix == "key" {
				f.putMany(testBucket, "key", count-1, rec)
			} else {
				f.putMany(testBucket, "key", count-2, rec)
				f.put(testBucket, tc.prefix, expiringItem(-time.Minute))
				delete(f.records, "stale")
			}
			f.put(testBucket, last, rec)
			removable := fmt.Sprint("key", 10_000+tc.removable)
			f.canExpire = func(key string) bool { return key == last || key == removable }
			expire := f.Expire
			f.Expire = func(keys [][]byte) {
				if len(keys) > sweepChunk || len(keys)*len(tc.value) > maxExpireBytes {
					t.Errorf("%s: Expire has received %d values of %d bytes", name, len(keys), len(tc.value))
				}
				expire(keys)
			}
			f.mustSweep(testBucket)
			if got := f.describe(last); got != tc.want {
				t.Errorf("%s: the last key has a %s", name, got)
			}
		})
	}
}

// A backlog needs no further poll. Each lagPerWorker of its age adds a concurrent chunk.
func TestBacklogExpiresWithoutPauses(t *testing.T) {
	const ms = time.Millisecond
	for age, want := range map[time.Duration][]time.Duration{
		0:            {1000 * ms, 1010 * ms, 1020 * ms, 1030 * ms, 1040 * ms},
		lagPerWorker: {1000 * ms, 1000 * ms, 1010 * ms, 1010 * ms, 1020 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.putMany(testBucket, "key", maxExpirePerBucket+1, expiringItem(-age))
			f.put(testBucket+1, "later", expiringItem(time.Hour))
			f.Schedule.RequestLookup(testBucket + 1)
			f.delay("Expire", 10*ms)
			if got := f.expiryTimes(1500 * ms); !slices.Equal(got, want) {
				t.Errorf("age %v: got %v, want %v", age, got, want)
			}
		})
	}
}

// Every node corrects its index. The items with extended TTLs expire, although no write schedules them.
func TestStaleEntriesAreCorrected(t *testing.T) {
	buckets := []kv.Bucket{testBucket, testBucket + 1}
	for _, isFollower := range []bool{false, true} {
		checkEachFault(t, func(t *testing.T) *fixture {
			f := newFixture(t)
			f.isFollower.Store(isFollower)
			f.ShouldTakeOver = func(kv.Bucket) bool { return false }
			for _, b := range buckets {
				key := fmt.Sprint("key", b)
				f.put(b, key, expiringItem(-time.Minute))
				f.extendTTL(key, in(5*time.Second))
				f.addEntry(b, in(-time.Minute), "absent")
			}
			return f
		}, func(f *fixture) bool {
			if isFollower {
				return len(f.records) == 2 && len(f.index[buckets[0]]) == 1 && len(f.index[buckets[1]]) == 1
			}
			return len(f.records)+len(f.index[buckets[0]])+len(f.index[buckets[1]]) == 0
		})
	}
}

// The expiry loop purges a hidden item without a tombstone. No scan is due for these.
func TestHiddenItemsLeaveDueIndex(t *testing.T) {
	checkEachFault(t, func(t *testing.T) *fixture {
		f := newFixture(t)
		f.put(testBucket, "cart:1", expiringItem(0))
		f.put(testBucket+1, "key", eventual(value(200, currentEpoch(), in(0))))
		f.put(testBucket+2, "old", item(flushedEpoch, in(0)))
		f.restartSwept()
		f.Expire = func(keys [][]byte) { t.Errorf("the sweeper expires %q", keys) }
		return f
	}, func(f *fixture) bool { return len(f.records) == 0 })
}

func TestHiddenItemsOfAllBucketsArePurgedInOneCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for b := range kv.Bucket(3) {
			f.putMany(b, fmt.Sprint("cart:", b), 2, expiringItem(0))
		}
		if f.runFor(time.Second); len(f.records) > 0 || f.calls["PurgeRecords"] != 3 {
			t.Errorf("%d records remain after %d purges", len(f.records), f.calls["PurgeRecords"])
		}
	})
}

// loseData makes testBucket wait for a backup. The loss follows currentEpoch.
func (f *fixture) loseData(isMerged bool) (loss kv.Epoch) {
	loss = currentEpoch() + 1
	f.top.Store(topologytest.Seal(f.top.Load().SetDataLoss(topology.DataLoss{
		Suspect: topology.NewBucketSet([]kv.Bucket{testBucket}), Epoch: loss, BackupMerged: isMerged,
	}), nil))
	return loss
}

// After a data loss, an expired strong item stays until a backup is merged, unless space is short.
func TestExpiredItemsAwaitBackup(t *testing.T) {
	for flags := range 8 {
		isScan, isMerged, isFull := flags&1 != 0, flags&2 != 0, flags&4 != 0
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.space.Full = isFull
			if isScan {
				f.top.Store(nextFlush())
			}
			loss, past := f.loseData(isMerged), in(-time.Second)
			f.put(testBucket, "before", item(loss-1, past))
			f.put(testBucket, "since", item(loss, past))
			f.put(testBucket+1, "intact", item(loss-1, past))
			f.put(testBucket, "cart:", eventual(value(10, loss-1, past)))
			f.put(testBucket, "cart:leftover", item(loss-1, past))
			f.addEntry(testBucket, past, "stale")
			f.mustSweep(testBucket)
			f.mustSweep(testBucket + 1)
			f.expect("before", map[bool]string{false: "item", true: "tombstone"}[isMerged || isFull])
			f.expect("since", "tombstone")
			f.expect("intact", "tombstone")
			f.expect("cart:", "deleted")
			f.expect("cart:leftover", "none")
			if f.index[testBucket][indexEntry{past, "stale"}] != isScan {
				t.Errorf("flags %03b: got the entries %v", flags, f.index[testBucket])
			}
		})
	}
}

// Retained items delay no other item. They are not read in every cycle, and expire once the backup is merged.
func TestRetainedItemsAreSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		loss := f.loseData(false)
		for i := range 20 {
			f.put(testBucket, fmt.Sprint("retained", i), item(loss-1, in(time.Duration(2*i-100)*time.Second)))
		}
		f.put(testBucket, "between", item(loss, in(-65*time.Second)))
		f.put(testBucket, "next", item(loss, in(2*time.Second)))
		f.runFor(2 * time.Second)
		f.expect("between", "tombstone")
		f.expect("next", "tombstone")

		f.put(testBucket, "backdated", item(loss, in(-time.Hour)))
		clear(f.calls)
		if f.runFor(minSweepBackoff - 2*time.Second); f.calls["Head"] > 2 {
			t.Errorf("a later cycle has read %d records", f.calls["Head"])
		}
		f.runFor(maxSweepBackoff + minSweepBackoff)
		f.expect("backdated", "tombstone")
		f.expect("retained0", "item")

		f.loseData(true)
		f.runFor(minSweepBackoff + time.Second)
		if got := f.describe("retained0"); got == "item" {
			t.Error("the item remains after the merge")
		}
	})
}

func TestFailedItemBetweenRetainedOnesIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		loss := f.loseData(false)
		for i, epoch := range []kv.Epoch{loss - 1, loss, loss - 1} {
			f.put(testBucket, fmt.Sprint("key", i), item(epoch, in(time.Duration(i-10)*time.Second)))
		}
		f.canExpire = func(string) bool { return f.calls["Expire"] > 1 }
		f.runFor(minSweepBackoff + time.Second)
		f.expect("key1", "tombstone")
	})
}

// The loss becomes known after the lookup in the index has found the item.
func TestItemIsRetainedAfterLossDuringCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(testBucket, "key", expiringItem(0))
		f.on("Head", func() error {
			if f.calls["Head"] == 1 {
				f.loseData(false)
			}
			return nil
		})
		f.runFor(time.Second)
		f.expect("key", "item")
		f.loseData(true)
		f.runFor(minSweepBackoff + time.Second)
		f.expect("key", "tombstone")
	})
}

// A follower reads only a few of the overdue entries, once per backoff.
func TestFollowerReadsFewEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.isFollower.Store(true)
		f.putMany(testBucket, "key", 2*followerEntries, expiringItem(0))
		f.runFor(followerDelay - time.Second)
		if len(f.calls) > f.calls["SetSweptEpoch"] {
			t.Errorf("before the items are overdue, the follower has made the calls %v", f.calls)
		}
		f.runFor(minSweepBackoff)
		if f.calls["ScanDue"] != 1 || f.calls["Head"] != followerEntries {
			t.Errorf("the follower has made the calls %v", f.calls)
		}
	})
}

func TestEarliestExpirationTimeIsNotTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(testBucket, "key", item(currentEpoch(), store.DueNow))
		f.mustSweep(testBucket)
		f.expect("key", "tombstone")
	})
}
