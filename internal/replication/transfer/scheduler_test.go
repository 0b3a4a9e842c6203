package transfer

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/test/peertest"
)

// placed returns a topology of the given number of nodes in which all buckets have the same replica set.
func placed(t *testing.T, nodes int, set topology.ReplicaSet) topology.Topology {
	t.Helper()
	top := topology.New(9, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := 2; id <= nodes; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: kv.NodeID(id), Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	set.Epoch = top.Epoch
	top.ReplicaSets = slices.Repeat([]topology.ReplicaSet{set}, top.Buckets)
	return top
}

// always returns a transfer that succeeds with the result of size.
func always(size func() int64) func(context.Context, kv.Bucket, kv.Epoch) (int64, error) {
	return func(context.Context, kv.Bucket, kv.Epoch) (int64, error) { return size(), nil }
}

var sentByFirstNode = topology.ReplicaSet{Replicas: []kv.Seat{1, 2, 3}, Joining: []kv.Seat{1, 2, 4}}

// Only a current replica of a bucket with a joining set sends it, and makes the others wait.
func TestOnlyCurrentReplicasSend(t *testing.T) {
	for name, set := range map[string]topology.ReplicaSet{
		"current replica": sentByFirstNode,
		"new replica":     {Replicas: []kv.Seat{2}, Joining: []kv.Seat{1}},
		"stable":          {Replicas: []kv.Seat{1}},
		"switched":        {Replicas: []kv.Seat{1}, Leaving: []kv.Seat{2}},
	} {
		var sent atomic.Int64
		m, setTopology := newTestMigrator(t, &fakeBuckets{}, always(func() int64 { return sent.Add(1) }))
		top := setTopology(placed(t, 4, set), nil)
		wasPending := m.IsPending(0)
		m.Pass(t.Context())
		if want := name == "current replica"; wasPending != want || (sent.Load() == 16) != want || m.IsPending(0) {
			t.Errorf("%s: pending was %t, and %d buckets were sent", name, wasPending, sent.Load())
		}
		top.ReplicaSets = slices.Repeat([]topology.ReplicaSet{{Epoch: top.Epoch, Replicas: []kv.Seat{1}}}, 16)
		setTopology(top, nil)
		if buckets, _ := m.TransferredBuckets(); len(buckets) > 0 {
			t.Errorf("%s: buckets %v count as transferred without a migration", name, buckets)
		}
	}
}

// The first live replica sends, unless the nodes are far apart and a live one is in the new replica's zone.
func TestChoiceOfSender(t *testing.T) {
	for name, tc := range map[string]struct {
		zones []string // Of replicas 2, 1 and 3, and of the new replica
		isFar bool
		down  kv.NodeID
		want  kv.NodeID
		rank  int
	}{
		"near":                     {[]string{"a", "b", "c", "c"}, false, 0, 2, 1},
		"near, first is down":      {[]string{"a", "b", "c", "c"}, false, 2, 1, 1},
		"far":                      {[]string{"a", "b", "c", "c"}, true, 0, 3, 2},
		"far, this node is there":  {[]string{"a", "c", "c", "c"}, true, 0, 1, 0},
		"far, that node is down":   {[]string{"a", "b", "c", "c"}, true, 3, 2, 1},
		"far, no replica is there": {[]string{"a", "b", "b", "c"}, true, 0, 2, 1},
		"far, no zones":            {[]string{"a", "b", "", ""}, true, 0, 2, 1},
	} {
		m, setTopology := newTestMigrator(t, &fakeBuckets{}, nil)
		top := placed(t, 4, topology.ReplicaSet{Replicas: []kv.Seat{2, 1, 3}, Joining: []kv.Seat{2, 1, 4}})
		for i, id := range []int{2, 1, 3, 4} {
			top.Nodes[id-1].Zone = tc.zones[i]
		}
		top = setTopology(top, nil)
		m.Peers = peertest.PeersWith(4, nodestate.Down, func(id kv.NodeID) bool { return id == tc.down })
		if tc.isFar {
			m.RoundTrip = func(kv.NodeID) time.Duration { return time.Second }
		}
		id, isOther := m.preferredSender(&top.View, top.Route(0))
		rank := m.rankAsSender(&top.View, top.Route(0))
		// A node that waits for a nearer replica must not make that replica wait in turn.
		if id != tc.want || isOther != (id != 1) || rank != tc.rank || m.IsPending(0) != (id != 3) {
			t.Errorf("%s: got sender %v, rank %d and pending %t", name, id, rank, m.IsPending(0))
		}
	}
}

// A pass that waits for a slot starts no more transfers after a pause or a shutdown, and leaks no slot.
func TestWaitingPassStops(t *testing.T) {
	for _, event := range []string{"pause", "shutdown"} {
		synctest.Test(t, func(t *testing.T) {
			var started, finished atomic.Int64
			m, setTopology := newTestMigrator(t, &fakeBuckets{}, always(func() int64 {
				time.Sleep(time.Duration(started.Add(1)) * time.Second)
				return finished.Add(1)
			}))
			top := setTopology(placed(t, 25, sentByFirstNode), nil) // Each node has two slots
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			time.AfterFunc(time.Millisecond, func() {
				if paused := top; event == "pause" {
					paused.Job = &topology.Job{Paused: true}
					setTopology(paused, nil)
					time.Sleep(10 * time.Second)
				}
				cancel()
			})
			if m.Run(ctx); started.Load() != 2 || finished.Load() != 2 {
				t.Errorf("%s: %d transfers have started and %d have finished", event, started.Load(), finished.Load())
			}
			setTopology(top, nil)
			m.Pass(t.Context())
			if buckets, _ := m.TransferredBuckets(); len(buckets) != 16 {
				t.Errorf("%s: the next pass has left only %v transferred", event, buckets)
			}
		})
	}
}

// inFlightBuckets counts the waits for requests in flight.
type inFlightBuckets struct {
	*fakeBuckets
	waits atomic.Int64
}

func (b *inFlightBuckets) WaitForInFlight() { b.waits.Add(1) }

// A topology change wakes an idle migrator at once. Its scans must see the writes of the earlier topology.
func TestChangeStartsTransfersAfterWritesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		buckets := &inFlightBuckets{fakeBuckets: new(fakeBuckets)}
		m, setTopology := newTestMigrator(t, buckets.fakeBuckets, always(buckets.waits.Load))
		m.Buckets = buckets
		setTopology(placed(t, 4, topology.ReplicaSet{Replicas: []kv.Seat{1}}), nil)
		go m.Run(t.Context())
		synctest.Wait()
		setTopology(placed(t, 4, sentByFirstNode), nil)
		m.NotifyChange()
		synctest.Wait()
		if _, waits := m.TransferredBuckets(); len(waits) != 16 || slices.Contains(waits, 0) {
			t.Errorf("the transfers have started after %v waits", waits)
		}
	})
}

// The race detector checks each method against each other one.
func TestMigratorAllowsConcurrentCalls(t *testing.T) {
	top := placed(t, 4, sentByFirstNode)
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	task := transferTask{startEpoch: top.Epoch}
	calls := []func(*Migrator){
		func(m *Migrator) { m.collectTasks(&top.View) },
		func(m *Migrator) { m.skipPendingElsewhere(t.Context(), &top.View, []transferTask{task}) },
		func(m *Migrator) { m.acquireSlot(t.Context(), 0) },
		func(m *Migrator) { m.releaseSlot(0) },
		func(m *Migrator) { m.attemptTransfer(t.Context(), task) },
		func(m *Migrator) { m.markTransferred(0, 1) },
		func(m *Migrator) { m.logFailures() },
		func(m *Migrator) { m.IsPending(0) },
	}
	for i, first := range calls {
		for _, second := range calls[i:] {
			m, _ := newTestMigrator(t, &fakeBuckets{}, func(context.Context, kv.Bucket, kv.Epoch) (int64, error) {
				return 0, errNotInstalled
			})
			m.Topology = func() *topology.Topology { return &top }
			m.init()
			m.collectTasks(&top.View)
			var wg sync.WaitGroup
			wg.Go(func() { first(m) })
			wg.Go(func() { second(m) })
			wg.Wait()
		}
	}
}
