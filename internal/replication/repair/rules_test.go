package repair

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store/memory"
	"unkai/internal/test/peertest"
)

// newRepairers returns a function that creates repairers of node 1, which leads all buckets and shares them with
// the given number of peers. The repairers share one replica, and cannot send requests.
func newRepairers(t *testing.T, peerCount int) func() *Repairer {
	t.Helper()
	top := topology.New(42, 16, 2, 2, 2, topology.Node{ID: 1, Weight: 1})
	for i := range peerCount {
		var err error
		if top, err = top.Join(topology.Node{ID: kv.NodeID(i + 2), Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	for b := range top.ReplicaSets {
		seats := []kv.Seat{1, kv.Seat(2 + 2*b%peerCount), kv.Seat(2 + (2*b+1)%peerCount)}
		top.ReplicaSets[b].Replicas = seats
	}
	engine, err := memory.Open(memory.Config{Buckets: 16})
	if err = errors.Join(err, top.Seal()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	local := replica.New(engine, 1, func() *topology.View { return &top.View })
	return func() *Repairer {
		client := &bucketrpc.Client{Self: 1, Replica: local, Topology: func() *topology.Topology { return &top }}
		r := &Repairer{Client: client, Now: func() int64 { return 1 }, Timestamp: func() uint64 { return 0 }}
		r.init()
		return r
	}
}

func startRepair(t *testing.T, r *Repairer, id uint64, buckets ...kv.Bucket) {
	t.Helper()
	if err := r.StartRepair(id, buckets); err != nil {
		t.Error(err)
	}
}

// missing returns a comparison in which replicas took no part for the given reasons, starting with node 2.
func missing(reasons ...reason) comparison {
	c := comparison{complete: true}
	for i, cause := range reasons {
		c.markIncomplete(cause, kv.NodeID(i+2))
	}
	return c
}

// A bucket is reported as unrepaired once the same reason has lasted for its timeout.
func TestReasonsTimeOut(t *testing.T) {
	provedEqual := missing(reasonUnreachable)
	provedEqual.rootsDiffer, provedEqual.provedEqual = true, true
	for _, tc := range []struct {
		comparison comparison
		timeout    time.Duration
		want       string
	}{
		{comparison{complete: true, rootsDiffer: true}, time.Minute, "still differ"},
		{comparison{complete: true, rootsDiffer: true, err: errors.New("no quorum")}, 10 * time.Second, "no quorum"},
		{comparison{complete: true, rootsDiffer: true, failed: 1}, 10 * time.Second, "could not store"},
		{missing(reasonUnreachable, reasonRebuilding), time.Second, "2 is unreachable"},
		{missing(reasonWrongEpoch), 10 * time.Second, "2 did not respond"},
		{missing(reasonRebuilding, reasonUnreachable), 10 * time.Minute, "2 is still rebuilding"},
		{provedEqual, time.Second, "2 is unreachable"},
	} {
		for _, followsOtherReason := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				r := newRepairers(t, 2)()
				startRepair(t, r, 1, 0)
				if followsOtherReason {
					other := missing(reasonRebuilding)
					if tc.timeout == 10*time.Minute {
						other = missing(reasonWrongEpoch)
					}
					r.requests.recordComparison(&other, false)
					time.Sleep(time.Hour)
				}
				for _, pause := range []time.Duration{0, tc.timeout - 1, 1} {
					time.Sleep(pause)
					r.requests.recordComparison(&tc.comparison, false)
					r.finishRequests()
					if report, _ := r.Report(1); report.Running != (pause != 1) {
						t.Fatalf("%q after a pause of %v: got %+v", tc.want, pause, report)
					}
				}
				report, _ := r.Report(1)
				if len(report.Unrepaired) != 1 || !strings.Contains(report.Unrepaired[0].Reason, tc.want) {
					t.Errorf("%q: got %+v", tc.want, report)
				}
			})
		}
	}
}

// A comparison counts only for the running repairs that still wait for its bucket.
func TestRequestsTrackTheirOwnBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRepairers(t, 2)()
		wantRequested := func(b kv.Bucket, wantRequested, wantThorough bool) {
			t.Helper()
			requested, thorough := r.requests.isRequested(b)
			if requested != wantRequested || thorough != wantThorough {
				t.Errorf("bucket %d: requested is %t and thorough is %t", b, requested, thorough)
			}
		}
		compare := func(b kv.Bucket, equal bool) {
			r.requests.recordComparison(&comparison{bucket: b, complete: true, rootsDiffer: !equal, sent: 1}, equal)
		}
		startRepair(t, r, 1, 0, 15)
		for range thoroughAfterTries {
			wantRequested(0, true, false)
			compare(0, false)
		}
		startRepair(t, r, 2, 0, 1)
		wantRequested(0, true, true)
		wantRequested(2, false, false)
		for _, b := range []kv.Bucket{0, 0, 2, 15} {
			compare(b, true)
		}
		wantRequested(0, false, false)
		time.Sleep(minRequestDuration)
		r.finishRequests()
		if second, _ := r.Report(2); !second.Running {
			t.Errorf("repair 2 has ended without bucket 1: %+v", second)
		}

		self := r.Self
		r.Self = 2 // Another node now leads bucket 1, and covers it in its own report
		r.finishRequests()
		r.Self = self
		startRepair(t, r, 3, 5)
		r.finishRequests()
		wantRequested(1, false, false)
		compare(1, true)
		for id, want := range map[uint64]struct {
			equal, differed []kv.Bucket
			sent            int64
		}{
			1: {[]kv.Bucket{0, 15}, []kv.Bucket{0}, 5},
			2: {[]kv.Bucket{0}, nil, 1},
		} {
			got, _ := r.Report(id)
			hasBuckets := slices.Equal(got.Equal.Buckets(), want.equal) &&
				slices.Equal(got.Differed.Buckets(), want.differed)
			if got.ID != id || got.Running || !hasBuckets || got.Sent != want.sent || got.Busy.Len() > 0 {
				t.Errorf("repair %d: got %+v, want %+v", id, got, want)
			}
		}
	})
}

// A new repair replaces the oldest one that has ended.
func TestRunningRepairIsNotReplaced(t *testing.T) {
	for ended := range uint64(maxRequests) {
		r := newRepairers(t, 2)()
		for id := range uint64(maxRequests) {
			startRepair(t, r, id+1)
		}
		r.requests.all[ended].report.Running = false
		if err := r.StartRepair(9, []kv.Bucket{16}); err == nil {
			t.Error("a bucket that does not exist was accepted")
		}
		startRepair(t, r, 9)
		for id := range uint64(maxRequests) {
			if _, ok := r.Report(id + 1); ok == (id == ended) {
				t.Errorf("repair %d has ended: the presence of repair %d is %t", ended+1, id+1, ok)
			}
		}
	}
}

// A node with many peers skips ticks, except after an event or a pass that has left work.
func TestPassSchedule(t *testing.T) {
	for peerCount, wantTicks := range map[int]int{2: 1, 3: 2, 6: 3, 30: maxTicksPerPass} {
		r := newRepairers(t, peerCount)()
		view := *r.View()
		wantPasses := func(when string, urgent int) {
			t.Helper()
			for tick := 1 - urgent; tick <= wantTicks; tick++ {
				due, catchingUp := r.advanceSchedule(&view)
				if catchingUp != (tick <= 0) || due != (tick <= 0 || tick == wantTicks) {
					t.Errorf("%d peers, %s, tick %d: due is %t and catching up is %t",
						peerCount, when, tick, due, catchingUp)
				}
			}
		}
		wantPasses("at the start", passesAfterEvent)
		view.Epoch++
		wantPasses("new epoch", passesAfterEvent)
		r.Timestamp = func() uint64 { return 1 }
		wantPasses("failover", passesAfterEvent)
		r.Peers = peertest.PeersWith(peerCount+1, nodestate.Down, func(id kv.NodeID) bool { return id == 2 })
		r.advanceSchedule(&view)
		r.Peers = nil
		wantPasses("a peer returns", passesAfterEvent)
		for _, c := range []comparison{
			{sent: 1}, {rounds: 1}, {failed: 1}, {err: context.Canceled}, missing(reasonRebuilding),
		} {
			r.recordResult(&c, false)
			wantPasses("unfinished work", 1)
		}
		r.recordResult(new(missing(reasonUnreachable)), false)
		wantPasses("a peer is still down", 0)
	}
}

// Replicas differ on an always-writable key unless all have the same record. One that has a record merges them.
func TestAlwaysWritableKeyDiffers(t *testing.T) {
	for i := 1; i < 27; i++ {
		// The digest 0 means no record.
		digests := []kv.Ballot{kv.Ballot(i % 3), kv.Ballot(i / 3 % 3), kv.Ballot(i / 9)}
		lists := make([]versionList, len(digests))
		for w, digest := range digests {
			if digest != 0 {
				lists[w].versions = map[string]version{"k": {ballot: digest}}
			}
		}
		d, differs := diffEventualKey(lists, "k")
		if differs != (slices.Min(digests) != slices.Max(digests)) || digests[d.from] == 0 || d.chosen {
			t.Errorf("digests %v: got %+v, and differs is %t", digests, d, differs)
		}
	}
}

// The race detector checks each method against each other one.
func TestRepairerAllowsConcurrentCalls(t *testing.T) {
	newRepairer := newRepairers(t, 2)
	calls := []func(*Repairer){
		func(r *Repairer) { r.recordResult(&comparison{complete: true}, true) },
		func(r *Repairer) { r.verified[0].resetLeadership() },
		func(r *Repairer) { r.Stats() },
		func(r *Repairer) { (&session{Repairer: r, comparison: new(comparison)}).isRecentlyVerified() },
		func(r *Repairer) { startRepair(t, r, 2) },
		func(r *Repairer) { r.Report(0) },
		func(r *Repairer) { r.requests.hasRunning() },
		func(r *Repairer) { r.requests.isRequested(0) },
		func(r *Repairer) { r.requests.recordComparison(new(comparison), true) },
		func(r *Repairer) { r.finishRequests() },
		func(r *Repairer) { r.HandlePairDigest(2, 0) },
		func(r *Repairer) { r.listPeers(r.View()) },
		func(r *Repairer) { r.comparePairs(t.Context(), r.View()) },
		func(r *Repairer) {
			r.skipMatchedBuckets(t.Context(), r.View(), []comparison{{route: r.View().Route(0)}})
		},
	}
	for i, first := range calls {
		for _, second := range calls[i:] {
			r := newRepairer()
			r.ComparePairDigest = func(context.Context, kv.NodeID, uint64) (bool, error) { return false, nil }
			startRepair(t, r, 1)
			r.requests.all[0].startedAt = time.Time{}
			var wg sync.WaitGroup
			wg.Go(func() { first(r) })
			wg.Go(func() { second(r) })
			wg.Wait()
		}
	}
}
