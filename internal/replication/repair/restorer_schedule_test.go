package repair_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/replication/repair"
)

// detectCorruption corrupts keys on node 1 and makes that node notice it.
func (h *corruptCluster) detectCorruption(t *testing.T, keys ...string) {
	for _, key := range keys {
		h.store(t, key, "v", 5, 1)
		h.corruptKeys(key)
		h.Nodes[0].Local.Read(h.NewCall(key))
	}
}

// recordRenewals makes each request for new epochs return err and renew nothing. The returned function runs the
// restorer for a duration, and returns the seconds at which it has sent a request.
func (h *corruptCluster) recordRenewals(t *testing.T, err error) func(time.Duration) []int {
	h.restorer.Log = discardLog
	return func(d time.Duration) (seconds []int) {
		start := time.Now()
		h.restorer.RenewEpochs = func(_ context.Context, renewals []topology.EpochRenewal) error {
			seconds, h.renewed = append(seconds, int(time.Since(start)/time.Second)), renewals
			return err
		}
		h.runRestorer(t, d)
		return seconds
	}
}

// Renewals that restore nothing back off, so that a failing disk does not keep the managers busy. Progress ends the
// backoff, and so does the end of the corruption.
func TestEpochRenewalsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 1)
		run := h.recordRenewals(t, nil)
		check := func(when string, got []int, want ...int) {
			t.Helper()
			if !slices.Equal(got, want) {
				t.Errorf("%s: got renewals at seconds %v, want %v", when, got, want)
			}
		}
		renew := func(b kv.Bucket) {
			next, _ := h.Topology.Load().RenewEpochs([]topology.EpochRenewal{{Bucket: b, Epoch: h.View().Epoch}})
			h.SetTopology(t, next)
		}
		h.detectCorruption(t, h.keysIn(0, "key", 2)...)
		h.detectCorruption(t, h.keysIn(1, "key", 2)...)
		check("at first", run(1832*time.Second), 2, 12, 32, 72, 152, 312, 632, 1232)
		if len(h.renewed) != 2 || h.renewed[0].Bucket != 0 || h.renewed[1].Bucket != 1 {
			t.Errorf("got renewals %+v, want one for each of two buckets", h.renewed)
		}
		renew(0)
		check("after progress", run(700*time.Second), 0, 600, 610, 630, 670)
		renew(1)
		check("without corruption", run(5*time.Second))
		h.detectCorruption(t, h.keysIn(2, "key", 1)...)
		check("after new corruption", run(20*time.Second), 2, 12)
	})
}

func TestRenewalsWithoutEffect(t *testing.T) {
	for name, tc := range map[string]struct {
		size int
		err  error
		want []int
	}{
		"the managers are unreachable": {3, errInjected, []int{2, 12, 22, 32}},
		"there is no other copy":       {1, nil, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newCorruptCluster(t, tc.size, 1)
			h.detectCorruption(t, "k")
			if got := h.recordRenewals(t, tc.err)(40 * time.Second); !slices.Equal(got, tc.want) {
				t.Errorf("%s: got renewals at seconds %v, want %v", name, got, tc.want)
			}
		})
	}
}

// A renewal rolls a migration back. The restorer therefore gives each migration a minute, if it can finish.
func TestRenewalWaitsForEachMigration(t *testing.T) {
	for name, tc := range map[string]struct {
		set  topology.ReplicaSet
		want []int
	}{
		"other senders": {topology.ReplicaSet{Replicas: []kv.Seat{1, 2, 3}, Joining: []kv.Seat{2, 3}}, []int{62}},
		"sole sender":   {topology.ReplicaSet{Replicas: []kv.Seat{1}, Joining: []kv.Seat{2}}, []int{2, 12, 32}},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newCorruptCluster(t, 3, 1)
			h.setReplicaSet(t, tc.set)
			h.detectCorruption(t, "k")
			if got := h.recordRenewals(t, nil)(65 * time.Second); !slices.Equal(got, tc.want) {
				t.Errorf("%s: got renewals at seconds %v, want %v", name, got, tc.want)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 1)
		run := h.recordRenewals(t, nil)
		for _, key := range h.keysIn(0, "key", 2) {
			h.setReplicaSet(t, topology.ReplicaSet{Replicas: []kv.Seat{1, 2, 3}, Joining: []kv.Seat{2, 3}})
			h.detectCorruption(t, key)
			if got := run(50 * time.Second); len(got) > 0 {
				t.Errorf("got renewals at seconds %v of a migration", got)
			}
		}
	})
}

// A step ends after a second or at a shutdown, and the next one continues with the following key. A key whose round
// has failed stays corrupt, because an empty record could hide its value.
func TestRestoreStepsTakeKeysInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 1)
		h.restorer.Log = discardLog
		keys := slices.Sorted(slices.Values(h.keysIn(0, "key", 4)))
		h.detectCorruption(t, keys...)
		h.setReplicas(t, 1, 2, 3)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var tried []string
		h.restorer.EnsureReplicated = func(key []byte) (kv.Ballot, error) {
			if tried = append(tried, string(key)); len(tried) == 4 {
				cancel()
			}
			time.Sleep(400 * time.Millisecond)
			return 0, errInjected
		}
		if h.restorer.Step(ctx); !slices.Equal(tried, keys[:3]) {
			t.Errorf("the first step tried %v, want %v", tried, keys[:3])
		}
		if h.restorer.Run(ctx); !slices.Equal(tried, keys) || h.Nodes[0].Local.Corrupt.Count() != 4 {
			t.Errorf("two steps tried %v, and %d keys are still corrupt", tried, h.Nodes[0].Local.Corrupt.Count())
		}
	})
}

// Equal trees do not show that records are intact. A requested repair reports the corrupt buckets among its own, and
// waits while their records are being restored.
func TestRequestedRepairWaitsForRestores(t *testing.T) {
	for name, tc := range map[string]struct {
		buckets     []kv.Bucket
		restoreAt   time.Duration // When the records of bucket 1 are restored; 0 means never
		wantCorrupt []kv.Bucket
		wantEnd     time.Duration
	}{
		"intact bucket":  {[]kv.Bucket{2}, 0, nil, time.Second},
		"corrupt bucket": {[]kv.Bucket{0, 2}, 0, []kv.Bucket{0}, time.Second + repair.RestoreTimeout},
		"all buckets":    {nil, 0, []kv.Bucket{0, 1}, time.Second + repair.RestoreTimeout},
		"some restored":  {nil, 5 * time.Second, []kv.Bucket{0}, 5*time.Second + repair.RestoreTimeout},
		"all restored":   {[]kv.Bucket{1}, 5 * time.Second, nil, 5 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newCorruptCluster(t, 3, 1)
			h.setReplicas(t, 2, 3, 1)
			n := h.Nodes[0]
			h.detectCorruption(t, h.keyInLeaf(0, 0), h.keyInLeaf(1, 0))
			next, _ := h.Topology.Load().RenewEpochs([]topology.EpochRenewal{{Bucket: 1, Epoch: h.View().Epoch}})
			h.SetTopology(t, next)
			if err := n.StartRepair(1, tc.buckets); err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			report, _ := n.Report(1)
			for report.Running && time.Since(start) < time.Minute {
				time.Sleep(time.Second / 2)
				if time.Since(start) == tc.restoreAt {
					h.restorer.Step(t.Context())
				}
				n.FinishRequests()
				report, _ = n.Report(1)
			}
			if got := report.Corrupt.Buckets(); !slices.Equal(got, tc.wantCorrupt) || time.Since(start) != tc.wantEnd {
				t.Errorf("%s: ended after %v with corrupt buckets %v", name, time.Since(start), got)
			}
		})
	}
}
