package sweep

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A recordCase is one kind of record, and what the sweeper must leave of it.
type recordCase struct {
	name, key string
	record    store.Record
	want      string // See fixture.describe
	follower  string // What a follower leaves, if that differs from want
	pending   int64  // Schedule.PendingTombstones in the end
	isHidden  bool
}

// recordCases must be called in a synctest bubble. All bubbles start at the same time.
func recordCases() []recordCase {
	epoch, past, soon, later := currentEpoch(), in(-time.Minute), in(5*time.Second), in(time.Hour)
	promised := func(counter uint64) store.Record {
		rec := tombstone(epoch)
		rec.Promise = kv.MakeBallot(counter, 1)
		return rec
	}
	retried := func(counter uint64) store.Record {
		v := value(counter, epoch, 0)
		v.Attempt = causal.NewAttempt(9, 1)
		return eventual(v)
	}
	undecodable := eventual(deleted(10), deleted(20))
	undecodable.CausalMeta = undecodable.CausalMeta[:len(undecodable.CausalMeta)-1]
	return []recordCase{
		{name: "item", key: "key", record: item(epoch, 0), want: "item"},
		{name: "item that expires later", key: "key", record: item(epoch, later), want: "item"},
		{name: "item that expires soon", key: "key", record: item(epoch, soon), want: "none", follower: "item"},
		{name: "expired item", key: "key", record: item(epoch, past), want: "none", follower: "item"},
		{name: "tombstone", key: "key", record: tombstone(epoch), want: "none"},
		{name: "promise", key: "key", record: store.Record{Promise: 1, Epoch: epoch}, want: "none"},
		{name: "highest promise to purge", key: "key", record: promised(MaxPurgedCounter), want: "none"},
		{name: "higher promise", key: "key", record: promised(MaxPurgedCounter + 1), want: "tombstone"},
		{name: "flushed item", key: "old", record: item(flushedEpoch, 0), want: "none", isHidden: true},
		{name: "item after a flush", key: "old", record: item(epoch, 0), want: "item"},
		{name: "strong leftover", key: "cart:", record: item(epoch, 0), want: "none", isHidden: true},
		{name: "always-writable leftover", key: "key", record: eventual(value(200, epoch, 0)), want: "none",
			isHidden: true},

		{name: "value", key: "cart:", record: eventual(value(10, epoch, 0)), want: "value"},
		{name: "expired value", key: "cart:", record: eventual(value(10, epoch, past)), want: "deleted",
			follower: "value", pending: 1},
		{name: "covered delete", key: "cart:", record: eventual(deleted(100)), want: "none"},
		{name: "uncovered delete", key: "cart:", record: eventual(deleted(101)), want: "deleted", pending: 1},
		{name: "value with two deletes", key: "cart:", record: eventual(deleted(10), value(20, epoch, 0), deleted(200)),
			want: "value deleted", pending: 1},
		{name: "value with a covered delete", key: "cart:", record: eventual(deleted(10), value(20, epoch, 0)),
			want: "value"},
		{name: "first sibling expires first", key: "cart:",
			record: eventual(value(10, epoch-1, soon), value(20, epoch, later)),
			want:   "deleted value", follower: "value value", pending: 1},
		{name: "last sibling expires first", key: "cart:",
			record: eventual(value(10, epoch-1, later), value(20, epoch, soon)),
			want:   "value deleted", follower: "value value", pending: 1},
		{name: "covered retry", key: "cart:", record: retried(100), want: "value"},
		{name: "uncovered retry", key: "cart:", record: retried(101), want: "value", pending: 1},
		{name: "covered flushed value", key: "cart:old", record: eventual(value(100, flushedEpoch, 0)), want: "none",
			isHidden: true},
		{name: "uncovered flushed value", key: "cart:old", record: eventual(value(101, flushedEpoch, 0)),
			want: "deleted", pending: 1, isHidden: true},
		{name: "undecodable record", key: "cart:", record: undecodable, want: "undecodable"},
	}
}

// A storeState is a way in which the sweeper learns of a record.
type storeState string

const (
	written      storeState = "written"
	restarted    storeState = "restarted"
	withoutIndex storeState = "without an index"
	full         storeState = "full and without an index"
)

func forEachRecordCase(t *testing.T, test func(t *testing.T, tc recordCase, state storeState)) {
	var cases []recordCase
	synctest.Test(t, func(*testing.T) { cases = recordCases() })
	for _, tc := range cases {
		for _, state := range []storeState{written, restarted, withoutIndex, full} {
			t.Run(fmt.Sprint(tc.name, ", ", state), func(t *testing.T) { test(t, tc, state) })
		}
	}
}

func (tc recordCase) newFixture(t *testing.T, state storeState) *fixture {
	f := newFixture(t)
	f.put(testBucket, tc.key, tc.record)
	f.swept = f.top.Load().LastFlushEpoch()
	if tc.isHidden {
		f.top.Store(nextFlush())
	}
	if state == withoutIndex || state == full {
		f.indexed = 0
	}
	f.space.Full = state == full
	if state != written {
		f.restart()
	}
	return f
}

// The sweeper removes exactly the garbage, however it learns of a record. It then reads nothing more.
func TestSweeperRemovesOnlyGarbage(t *testing.T) {
	forEachRecordCase(t, func(t *testing.T, tc recordCase, state storeState) {
		synctest.Test(t, func(t *testing.T) {
			f := tc.newFixture(t, state)
			if tc.follower != "" {
				f.isFollower.Store(true)
				f.runFor(2 * followerDelay)
				f.expect(tc.key, tc.follower)
				f.isFollower.Store(false)
			}
			f.runFor(3 * minSweepBackoff)
			f.expect(tc.key, tc.want)
			if got := f.Schedule.PendingTombstones(testBucket); got != tc.pending {
				t.Errorf("got %d pending tombstones, want %d", got, tc.pending)
			}
			if got := f.Schedule.MaxTombstoneCounter(testBucket); (got > f.watermark.Counter) != (tc.pending > 0) {
				t.Errorf("the highest counter of %d pending tombstones is %d", tc.pending, got)
			}
			if len(f.reported) > 0 {
				t.Errorf("got the errors %v", f.reported)
			}
			if state == full {
				return
			}
			clear(f.calls)
			f.watermark.Counter = 1000
			f.runFor(minSweepBackoff + sweepPollInterval)
			if tc.pending == 0 && len(f.calls) > 0 {
				t.Errorf("the idle sweeper has made the calls %v", f.calls)
			}
			if backlog, n := f.Backlog(), f.Schedule.PendingTombstones(testBucket); backlog != (Backlog{}) || n > 0 {
				t.Errorf("after a new watermark, the backlog is %+v and %d tombstones are pending", backlog, n)
			}
		})
	})
}

// isReported reports whether OnError must receive the failure of a call. The other calls return no error, or only
// check the result of Expire.
func (c call) isReported() bool {
	return !slices.Contains([]string{"StartPurge", "TrimRecord", "Expire", "Recheck", "CheckPurge", "PurgeOnPeers"},
		c.name)
}

// checkEachFault runs a sweeper until isDone, once for each of its calls for testBucket. That call fails, or cancels
// the run, or both. The sweeper must report the failure unless it is stopping, and must finish the work later.
func checkEachFault(t *testing.T, prepare func(*testing.T) *fixture, isDone func(*fixture) bool) {
	type fault struct{ fails, cancels bool }
	for _, kind := range []fault{{fails: true}, {cancels: true}, {fails: true, cancels: true}} {
		for n, hasFault := int32(1), true; hasFault && !t.Failed(); n++ {
			synctest.Test(t, func(t *testing.T) {
				f := prepare(t)
				var count atomic.Int32
				var faulty call
				for round := 0; round == 0 || !isDone(f); round++ {
					if round == 10 {
						t.Fatalf("%+v in call %d, %s: the work was not finished", kind, n, faulty.name)
					}
					ctx, cancel := context.WithTimeout(t.Context(), minSweepBackoff+1500*time.Millisecond)
					f.onCall = func(c call) error {
						if c.bucket != testBucket || count.Add(1) != n {
							return nil
						}
						faulty = c
						if kind.cancels {
							cancel()
						}
						if kind.fails {
							return errInjected
						}
						return nil
					}
					f.Run(ctx)
					cancel()
				}
				hasFault = faulty.name != ""
				isReported := errors.Is(errors.Join(f.reported...), errInjected)
				mayBeRecheck := faulty.name == "Head" || faulty.name == "Get"
				want := hasFault && !kind.cancels && faulty.isReported()
				if isReported != want && (isReported || !mayBeRecheck) {
					t.Errorf("%+v in call %d, %s: got the errors %v", kind, n, faulty.name, f.reported)
				}
			})
		}
	}
}

func TestSweeperRecoversFromEachFault(t *testing.T) {
	forEachRecordCase(t, func(t *testing.T, tc recordCase, state storeState) {
		hasWork := tc.want == "none" || tc.isHidden || tc.follower != "" || tc.name == "value with a covered delete"
		if hasWork && (state == written || tc.name == "expired item" || tc.name == "flushed item") {
			checkEachFault(t, func(t *testing.T) *fixture { return tc.newFixture(t, state) },
				func(f *fixture) bool { return f.describe(tc.key) == tc.want })
		}
	})
}

// Sweep returns the first failure of any step, and a later call finishes the work.
func TestSweepReturnsEachFailure(t *testing.T) {
	for _, tc := range []struct {
		call, key string
		isScan    bool
	}{
		{"ScanDue", "key", false}, {"Head", "key", false}, {"Sync", "key", false}, {"PurgeRecords", "key", false},
		{"RemoveStaleDue", "key", false}, {"Head", "expired", false}, {"ScanDue", "expired", false},
		{"RemoveStaleDue", "extended", false}, {"PurgeRecords", "cart:leftover", false}, {"Get", "cart:", false},
		{"ScanForSweep", "key", true}, {"PurgeRecords", "key", true}, {"PurgeRecords", "old", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			switch tc.key {
			case "key":
				f.put(testBucket, tc.key, tombstone(currentEpoch()))
				f.addEntry(testBucket, store.DueNow, "stale")
			case "cart:":
				f.put(testBucket, tc.key, eventual(deleted(10)))
			case "old":
				f.put(testBucket, tc.key, item(flushedEpoch, 0))
			default:
				f.put(testBucket, tc.key, expiringItem(-time.Minute))
			}
			if tc.key == "extended" {
				f.extendTTL(tc.key, in(-time.Second))
			}
			if tc.isScan {
				f.top.Store(nextFlush())
			}
			skipped := map[bool]int{true: 1}[tc.call == "ScanDue" && tc.key == "expired"] // That of the purge

			// The sweeper purges locally and on the peers at the same time.
			var calls atomic.Int64
			f.on(tc.call, func() error {
				if calls.Add(1) == int64(1+skipped) {
					return errInjected
				}
				return nil
			})
			if err := f.Sweep(t.Context(), testBucket); !errors.Is(err, errInjected) {
				t.Errorf("%+v: got %v", tc, err)
			}
			for range 3 {
				f.mustSweep(testBucket)
			}
			if len(f.records)+len(f.index[testBucket]) > 0 {
				t.Errorf("%+v: %s and the entries %v remain", tc, f.describe(tc.key), f.index[testBucket])
			}
		})
	}
}

// A corrupt record is never purged, and delays no other. The sweeper has the replica restore it.
func TestSweeperSkipsCorruptRecords(t *testing.T) {
	for _, isScan := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.put(testBucket, "key1", tombstone(currentEpoch()))
			f.put(testBucket, "key2", expiringItem(-time.Second))
			f.put(testBucket, "key3", tombstone(currentEpoch()))
			f.put(testBucket, "key4", expiringItem(2*time.Second))
			f.records["key1"].isCorrupt, f.records["key2"].isCorrupt = true, true
			if isScan {
				f.top.Store(nextFlush())
				f.mustSweep(testBucket)
				f.expect("key3", "none")
				return
			}
			f.runFor(2 * time.Second)
			for key, want := range map[string]string{"key1": "tombstone", "key2": "item", "key3": "none"} {
				f.expect(key, want)
			}
			f.expect("key4", "tombstone")
			slices.Sort(f.checked)
			if got := slices.Compact(f.checked); !slices.Equal(got, []string{"key1", "key2"}) || len(f.reported) > 0 {
				t.Errorf("the sweeper has checked %q and reported %v", got, f.reported)
			}
			f.records["key2"].isCorrupt = false
			f.runFor(maxSweepBackoff + minSweepBackoff)
			f.expect("key2", "none")
		})
	}
}

// The node closes the store when Run returns.
func TestRunWaitsForItsLoops(t *testing.T) {
	for _, name := range []string{"Expire", "CheckPurge", "PurgeOnPeers", "ScanForSweep"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			for b := range kv.Bucket(numBuckets) {
				f.put(b, fmt.Sprint("key", b), tombstone(currentEpoch()))
			}
			f.put(testBucket, "expired", expiringItem(0))
			if name == "ScanForSweep" {
				f.top.Store(nextFlush())
			}
			f.delay(name, time.Minute)
			start := time.Now()
			f.runFor(2 * time.Second)
			if got := time.Since(start).Round(time.Second); got != sweepPollInterval+time.Minute {
				t.Errorf("%s: Run has returned after %v, want the end of the first call", name, got)
			}
			if f.calls[name] > maxSweepWorkers {
				t.Errorf("%s: the stopping sweeper has made %d calls", name, f.calls[name])
			}
		})
	}
}

func TestStoreIsShortOfSpaceAbove85Percent(t *testing.T) {
	for space, want := range map[store.Stats]bool{
		{}:                                 false,
		{UsedBytes: 1 << 40}:               false,
		{UsedBytes: 850, LimitBytes: 1000}: false,
		{UsedBytes: 851, LimitBytes: 1000}: true,
		{Full: true}:                       true,
	} {
		f := newFixture(t)
		if f.space = space; f.isShortOfSpace() != want {
			t.Errorf("%d of %d bytes, full: %t: got %t", space.UsedBytes, space.LimitBytes, space.Full, !want)
		}
	}
}

// Backlog.Expiry is the age of the oldest item that this node must expire, also while a cycle has taken that item off
// the schedule.
func TestExpiryBacklog(t *testing.T) {
	const age = time.Minute
	type observed struct{ before, atLookup, atRead time.Duration }
	for name, tc := range map[string]struct {
		prepare func(*fixture)
		want    observed
	}{
		"responsible node": {func(*fixture) {}, observed{age, age, age}},
		"restarted node":   {(*fixture).restartSwept, observed{atRead: age}},
		"follower":         {func(f *fixture) { f.isFollower.Store(true) }, observed{}},
		"follower that takes over": {func(f *fixture) {
			f.isFollower.Store(true)
			f.ShouldTakeOver = func(kv.Bucket) bool { return true }
		}, observed{atRead: age}},
		"item without a real expiration time": {func(f *fixture) {
			f.put(testBucket, "key1", item(currentEpoch(), 1))
		}, observed{age / 2, age / 2, age / 2}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.put(testBucket, "key1", expiringItem(-age))
			f.put(testBucket+1, "key2", expiringItem(-age/2))
			f.put(testBucket+2, "key3", expiringItem(age))
			tc.prepare(f)
			got := observed{before: f.Backlog().Expiry}
			f.onCall = func(c call) error {
				switch c {
				case call{"ScanDue", testBucket}:
					got.atLookup = f.Backlog().Expiry
				case call{"Head", testBucket}:
					got.atRead = f.Backlog().Expiry
				}
				return nil
			}
			f.runExpiryCycle(t.Context())
			if after := f.Backlog().Expiry; got != tc.want || after != 0 {
				t.Errorf("%s: got %+v and then %v, want %+v and then 0", name, got, after, tc.want)
			}
		})
	}
}

func TestPurgeBacklogLastsUntilPassEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(testBucket, "key", tombstone(currentEpoch()))
		var during Backlog
		f.on("CheckPurge", func() error {
			time.Sleep(3 * time.Second)
			during = f.Backlog()
			return nil
		})
		f.runFor(5 * time.Second)
		if after := f.Backlog(); during != (Backlog{Purge: 3 * time.Second}) || after != (Backlog{}) {
			t.Errorf("got %+v during the pass and %+v after it", during, after)
		}
	})
}

// A sweeper without the optional functions expires all buckets, and leaves the other replicas to their own sweeps.
func TestOptionalFunctionsMayBeNil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.ShouldExpire, f.PurgeOnPeers = nil, nil
		f.put(testBucket, "key", expiringItem(0))
		f.runFor(time.Second)
		if len(f.records) > 0 {
			t.Errorf("the keys %q remain", slices.Collect(maps.Keys(f.records)))
		}
	})
}
