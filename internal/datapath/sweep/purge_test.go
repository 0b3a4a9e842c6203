package sweep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

func (f *fixture) block(blocker PurgeBlocker) {
	f.blockerOf = func(string) PurgeBlocker { return blocker }
}

// awaitPurge waits until testBucket is ready for a purge, and returns how long that took. It returns an hour if no
// purge becomes due.
func (f *fixture) awaitPurge() (waited time.Duration) {
	for ; !f.isReadyToPurge(testBucket, f.Now()); waited += time.Second {
		if waited > 2*maxSweepBackoff {
			return time.Hour
		}
		time.Sleep(time.Second)
	}
	return waited
}

// The other replicas purge only confirmed tombstones, and only after this replica has fsynced them.
func TestPeersPurgeConfirmedAndDurableTombstones(t *testing.T) {
	for _, syncErr := range []error{nil, errInjected} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.put(testBucket, "key1", tombstone(currentEpoch()))
			f.put(testBucket, "key2", tombstone(currentEpoch()))
			f.put(testBucket, "old", tombstone(flushedEpoch))
			f.put(testBucket, "promise", store.Record{Promise: 1, Epoch: currentEpoch()})
			f.blockerOf = func(key string) PurgeBlocker {
				return map[string]PurgeBlocker{"key2": {BlockedByStaleReplica, 2}}[key]
			}
			f.onCall = func(c call) error {
				if c.name == "PurgeOnPeers" {
					time.Sleep(time.Second)
				}
				return map[string]error{"Sync": syncErr}[c.name]
			}
			if err := f.Sweep(t.Context(), testBucket); !errors.Is(err, syncErr) {
				t.Errorf("got %v, want %v", err, syncErr)
			}
			if want := map[error][]string{nil: {"key1"}}[syncErr]; !slices.Equal(f.purgedOnPeers, want) {
				t.Errorf("the other replicas have purged %q, want %q", f.purgedOnPeers, want)
			}
			f.expect("key1", map[error]string{nil: "none", errInjected: "tombstone"}[syncErr])
			f.expect("key2", "tombstone")
			f.expect("old", "none")
			f.expect("promise", "none")
		})
	}
}

// A pass works in chunks. It ends at the first chunk that fails, or when its context ends.
func TestLongPassEndsAtFirstFailure(t *testing.T) {
	const count = sweepChunk + 1
	for flags := range 8 {
		isScan, isGarbage, isCanceled := flags&1 != 0, flags&2 != 0, flags&4 != 0
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.putMany(testBucket, map[bool]string{false: "key", true: "old"}[isGarbage], count, tombstone(flushedEpoch))
			if isScan {
				f.top.Store(nextFlush())
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			wantErr, wantLeft := errInjected, count
			f.on("PurgeRecords", func() error { return errInjected })
			if isCanceled {
				wantErr, wantLeft = context.Canceled, 1
				f.on("PurgeRecords", func() error { cancel(); return nil })
			}
			err := f.Sweep(ctx, testBucket)
			if !errors.Is(err, wantErr) || len(f.records) != wantLeft || f.calls["PurgeRecords"] != 1 {
				t.Errorf("flags %03b: got %v, %d records and the calls %v", flags, err, len(f.records), f.calls)
			}
		})
	}
}

// One pass removes a limited number of stale entries, and the next one removes the rest.
func TestPurgeRemovesAllStaleEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(testBucket, "key", item(currentEpoch(), 0))
		f.addEntry(testBucket, store.DueNow, "key")
		for i := range maxExpirePerBucket {
			f.addEntry(testBucket, store.DueNow, fmt.Sprint("absent", i))
		}
		f.mustSweep(testBucket)
		if left, waited := len(f.index[testBucket]), f.awaitPurge(); left != 1 || waited != minSweepBackoff {
			t.Errorf("%d entries remain, and the next pass is due after %v", left, waited)
		}
		f.mustSweep(testBucket)
		if f.expect("key", "item"); len(f.index[testBucket]) > 0 {
			t.Errorf("the entries %v remain", f.index[testBucket])
		}
	})
}

// The delay between passes doubles while nothing can be purged.
func TestPurgeBackoff(t *testing.T) {
	const s = time.Second
	doubling := []time.Duration{10 * s, 20 * s, 40 * s, 80 * s, 80 * s}
	constant := slices.Repeat([]time.Duration{10 * s}, 3)
	blocked := func(reason BlockReason) func(*fixture) {
		return func(f *fixture) {
			f.put(testBucket, "key", tombstone(currentEpoch()))
			f.block(PurgeBlocker{reason, 2})
		}
	}
	pending := func(n int) func(*fixture) {
		return func(f *fixture) { f.putMany(testBucket, "cart:", n, eventual(deleted(200))) }
	}
	for name, tc := range map[string]struct {
		beforePass func(*fixture)
		want       []time.Duration
	}{
		"nothing to purge":        {func(*fixture) {}, []time.Duration{time.Hour}},
		"unresponsive replica":    {blocked(BlockedByUnresponsive), doubling},
		"stale replica":           {blocked(BlockedByStaleReplica), doubling},
		"later record":            {blocked(BlockedByLaterRecord), constant},
		"few pending tombstones":  {pending(blockedChunkSize), constant},
		"many pending tombstones": {pending(blockedChunkSize + 1), doubling},
		"some progress": {func(f *fixture) {
			blocked(BlockedByStaleReplica)(f)
			f.put(testBucket, "old", tombstone(flushedEpoch))
		}, constant},
		"progress between blocked passes": {func(f *fixture) {
			if blocked(BlockedByStaleReplica)(f); f.calls["CheckPurge"] == 2 {
				f.put(testBucket, "old", tombstone(flushedEpoch))
			}
		}, []time.Duration{10 * s, 20 * s, 10 * s, 10 * s, 20 * s}},
		"cleared blocker": {func(f *fixture) {
			blocked(BlockedByUnreachable)(f) // All nodes are healthy
		}, constant},
		"new watermark during the pass": {func(f *fixture) {
			blocked(BlockedByUnresponsive)(f)
			f.on("CheckPurge", func() error { f.Schedule.RequestPurge(testBucket); return nil })
		}, []time.Duration{0, 0, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			var got []time.Duration
			for range tc.want {
				tc.beforePass(f)
				f.mustSweep(testBucket)
				got = append(got, f.awaitPurge())
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("%s: got %v, want %v", name, got, tc.want)
			}
		})
	}
}

// A replica leaves the purges to another one that keeps up, but not for longer than maxSweepBackoff.
func TestDelayPurge(t *testing.T) {
	const delay = minSweepBackoff + 2*maxSweepPeriod
	for name, tc := range map[string]struct {
		blocker     PurgeBlocker
		after, want time.Duration
	}{
		"soon after a pass": {after: time.Second, want: delay},
		"long after a pass": {after: maxSweepBackoff - time.Second, want: time.Second},
		"with a remainder":  {PurgeBlocker{BlockedByStaleReplica, 2}, time.Second, minSweepBackoff - time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.block(tc.blocker)
			f.put(testBucket, "key1", tombstone(currentEpoch()))
			f.mustSweep(testBucket)
			f.put(testBucket, "key2", tombstone(currentEpoch()))
			time.Sleep(tc.after)
			f.Schedule.DelayPurge(testBucket)
			if got := f.awaitPurge(); got != tc.want {
				t.Errorf("%s: got %v, want %v", name, got, tc.want)
			}
		})
	}
}

// A cycle skips the buckets that another replica has purged since the cycle began.
func TestCycleSkipsDelayedBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for b := range kv.Bucket(maxSweepWorkers + 1) {
			f.put(b, fmt.Sprint("key", b), tombstone(currentEpoch()))
		}
		f.on("CheckPurge", func() error {
			f.Schedule.DelayPurge(maxSweepWorkers)
			return nil
		})
		if f.runFor(time.Second); len(f.records) != 1 {
			t.Errorf("%d tombstones remain, want 1", len(f.records))
		}
	})
}

// A new watermark starts a purge at once, both between polls and in the pause after a cycle.
func TestRequestPurgeWakesLoop(t *testing.T) {
	for _, cycle := range []time.Duration{0, 500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.put(testBucket, "key", tombstone(currentEpoch()))
			f.delay("CheckPurge", cycle)
			time.AfterFunc(1600*time.Millisecond, func() {
				f.mu.Lock()
				f.addEntry(testBucket, store.DueNow, "stale")
				f.mu.Unlock()
				f.Schedule.RequestPurge(testBucket)
			})
			if f.runFor(1600 * time.Millisecond); len(f.index[testBucket]) > 0 {
				t.Errorf("after a cycle of %v, the entries %v remain", cycle, f.index[testBucket])
			}
		})
	}
}

// The status counts every tombstone under its blocker. A blocker of the whole bucket needs only one check per pass.
func TestBlockedTombstonesAreCounted(t *testing.T) {
	const count = blockedChunkSize + 4
	for reason, wantReads := range map[BlockReason]int{
		BlockedByUnresponsive: blockedChunkSize, BlockedByStaleReplica: count, BlockedByLaterRecord: count,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			rec, blocker := tombstone(currentEpoch()), PurgeBlocker{reason, 2}
			f.putMany(testBucket, "key", count, rec)
			f.block(blocker)
			want := []BlockedTombstones{{blocker, count, count * int64(len("key10000")+store.EncodedLen(&rec))}}
			if reason == BlockedByLaterRecord {
				want = nil
			}
			for pass := range 2 {
				clear(f.calls)
				f.mustSweep(testBucket)
				if got := f.BlockedTombstones(); !slices.Equal(got, want) {
					t.Errorf("pass %d: got %+v, want %+v", pass, got, want)
				}
			}
			if f.calls["Head"] != wantReads || f.calls["Sync"] > 0 {
				t.Errorf("reason %d: the second pass has made the calls %v", reason, f.calls)
			}
			f.block(PurgeBlocker{})
			f.mustSweep(testBucket)
			if got := f.BlockedTombstones(); len(got)+len(f.records) > 0 {
				t.Errorf("reason %d: %d records remain, and the status has %+v", reason, len(f.records), got)
			}
		})
	}
}

// A delete before or after a data loss must keep the merge of a backup from restoring the key.
func TestTombstoneAfterDataLossStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		loss := f.loseData(false)
		f.put(testBucket, "key1", tombstone(loss-1))
		f.put(testBucket, "key2", tombstone(loss))
		f.mustSweep(testBucket)
		f.expect("key1", "tombstone")
		f.expect("key2", "tombstone")
		if got := f.BlockedTombstones(); len(got) != 1 || got[0].Reason != BlockedByDataLoss {
			t.Errorf("got %+v", got)
		}
	})
}

// The status stops naming a blocker once its cause has ended.
func TestBlockersClear(t *testing.T) {
	base := baseTopology()
	migrating := topologytest.Seal(topologytest.Seal(base.Join(topology.Node{ID: 4, Weight: 10})).Attach(4))
	lostReplica := topologytest.Seal(base.StartNewIncarnation(3))
	lostData := topologytest.Seal(base.SetDataLoss(topology.DataLoss{
		Lost: topology.NewBucketSet([]kv.Bucket{testBucket}), Epoch: base.Epoch + 1,
	}), nil)
	for _, tc := range []struct {
		blocker   PurgeBlocker
		top       *topology.Topology
		isCleared bool
	}{
		{PurgeBlocker{BlockedByUnreachable, 2}, base, true},
		{PurgeBlocker{BlockedByUnreachable, 3}, base, false},
		{PurgeBlocker{BlockedByUnreachable, 3}, lostReplica, true},
		{PurgeBlocker{Reason: BlockedByMigration}, migrating, false},
		{PurgeBlocker{Reason: BlockedByMigration}, base, true},
		{PurgeBlocker{Reason: BlockedByDataLoss}, lostData, false},
		{PurgeBlocker{Reason: BlockedByDataLoss}, base, true},
		{PurgeBlocker{Reason: BlockedByLostReplica}, lostReplica, false},
		{PurgeBlocker{Reason: BlockedByLostReplica}, base, true},
		{PurgeBlocker{BlockedByStaleReplica, 3}, base, false},
		{PurgeBlocker{BlockedByStaleReplica, 3}, lostReplica, true},
	} {
		f := newFixture(t)
		f.Peers = peertest.PeersWith(3, nodestate.Down, func(id kv.NodeID) bool { return id == 3 })
		f.put(testBucket, "key", tombstone(currentEpoch()))
		f.block(tc.blocker)
		f.mustSweep(testBucket)
		f.top.Store(tc.top)
		want := map[bool]PurgeBlocker{false: tc.blocker, true: {Reason: BlockedUntilSweep}}[tc.isCleared]
		if got := f.BlockedTombstones(); len(got) != 1 || got[0].PurgeBlocker != want {
			t.Errorf("%+v in epoch %d: got %+v, want %+v", tc.blocker, tc.top.Epoch, got, want)
		}
	}
}

// Passes run concurrently with each other and with the status. The status sums the buckets, highest count first.
func TestBlockedTombstonesOfConcurrentPasses(t *testing.T) {
	f := newFixture(t)
	f.blockerOf = func(key string) PurgeBlocker {
		return PurgeBlocker{BlockedByStaleReplica, kv.NodeID(key[3] - '0')}
	}
	var passes, readers sync.WaitGroup
	for _, read := range []func(){func() { f.BlockedTombstones() }, func() { f.hasClearedBlocker(0) }} {
		readers.Go(func() {
			for range 20 {
				read()
			}
		})
	}
	for b := range kv.Bucket(3) {
		f.putMany(b, fmt.Sprint("key2/", b), 1, tombstone(currentEpoch()))
		f.putMany(b, fmt.Sprint("key3/", b), 2, tombstone(currentEpoch()))
		passes.Go(func() {
			if err := f.Sweep(t.Context(), b); err != nil {
				t.Error(err)
			}
		})
	}
	passes.Wait()
	readers.Wait()
	if got := f.BlockedTombstones(); len(got) != 2 || got[0].Node != 3 || got[0].Items != 6 || got[1].Items != 3 {
		t.Errorf("got %+v", got)
	}
}
