package repair_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// snapshotEngine reports fixed statistics, and calls a hook before each snapshot.
type snapshotEngine struct {
	store.Engine
	stats      store.Stats
	onSnapshot func(kv.Bucket) error
}

func (e snapshotEngine) Stats() store.Stats { return e.stats }

func (e snapshotEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	if err := e.onSnapshot(b); err != nil {
		return nil, err
	}
	return e.Engine.Snapshot(b)
}

// A sole replica has nothing to compare. It scans its store only to count the usage of namespaces, or to find the
// buckets with corruption.
func TestBucketsThatNeedScan(t *testing.T) {
	for name, tc := range map[string]struct {
		replicas     []kv.Seat
		stats        store.Stats
		hasNamespace bool
		want         int64
	}{
		"two replicas":   {replicas: []kv.Seat{2, 1}, want: 16},
		"other replicas": {replicas: []kv.Seat{2, 3}, stats: store.Stats{Corrupt: 1}},
		"sole replica":   {replicas: []kv.Seat{1}},
		"namespace":      {replicas: []kv.Seat{1}, hasNamespace: true, want: 16},
		"corrupt record": {replicas: []kv.Seat{1}, stats: store.Stats{Corrupt: 1}, want: 16},
		"missing file":   {replicas: []kv.Seat{1}, stats: store.Stats{MissingFiles: 1}, want: 16},
	} {
		synctest.Test(t, func(t *testing.T) {
			var scans atomic.Int64
			countScan := func(kv.Bucket) error {
				scans.Add(1)
				time.Sleep(30 * time.Millisecond) // The rebuilder pauses after a few such scans
				return nil
			}
			wrap := func(e store.Engine) store.Engine { return snapshotEngine{e, tc.stats, countScan} }
			c, n := newLedCluster(t, wrap)
			if tc.hasNamespace {
				top, err := c.Topology.Load().UpdateNamespace([]byte("a"), topology.NamespaceUpdate{R: 2, W: 2}, 1)
				if err != nil {
					t.Fatal(err)
				}
				c.SetTopology(t, top)
			}
			c.setReplicas(t, tc.replicas...)
			before := n.RebuildBacklog()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			n.Run(ctx)
			if after := n.RebuildBacklog(); before != tc.want || scans.Load() != tc.want || after != 0 {
				t.Errorf("%s: got %d scans, and a backlog of %d and then %d", name, scans.Load(), before, after)
			}
		})
	}
}

// A failing rebuild is reported and retried, and does not block the other buckets.
func TestFailedRebuildIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		failFirstBucket := func(b kv.Bucket) error {
			if b == 0 && time.Since(start) < retries.PersistsAfter+3*time.Second {
				return errInjected
			}
			return nil
		}
		c, n := newLedCluster(t, func(e store.Engine) store.Engine {
			return snapshotEngine{Engine: e, onSnapshot: failFirstBucket}
		})
		n.Retries = new(retries.Tracker)
		c.Nodes[1].Log, c.Nodes[2].Log = discardLog, discardLog
		defer c.startRepairers(t)()
		time.Sleep(retries.PersistsAfter + 2*time.Second)
		if failures := n.Retries.ListPersistent(); len(failures) != 1 || n.RebuildBacklog() != 1 {
			t.Errorf("got failures %v and a backlog of %d while the store fails", failures, n.RebuildBacklog())
		}
		time.Sleep(3 * time.Second)
		if failures := n.Retries.ListPersistent(); len(failures) != 0 || n.RebuildBacklog() != 0 {
			t.Errorf("got failures %v and a backlog of %d after the store recovered", failures, n.RebuildBacklog())
		}
	})
}

// The store closes after Run has returned, so Run must wait for a running scan. It must not start another.
func TestRunWaitsForRunningRebuild(t *testing.T) {
	for _, scanTime := range []time.Duration{time.Millisecond, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var finished atomic.Int64
			stopDuringScan := func(kv.Bucket) error {
				cancel()
				time.Sleep(scanTime)
				finished.Add(1)
				return nil
			}
			_, n := newLedCluster(t, func(e store.Engine) store.Engine {
				return snapshotEngine{Engine: e, onSnapshot: stopDuringScan}
			})
			if n.Run(ctx); finished.Load() != 1 {
				t.Errorf("Run returned after %d scans, want 1", finished.Load())
			}
		})
	}
}
