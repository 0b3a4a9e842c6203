package transfer_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

const farRoundTrip = 250 * time.Millisecond

// startDistantAttach attaches node 4 to three nodes. Only node 3 is in its zone.
func startDistantAttach(t *testing.T, buckets, keys, size int) *nodetest.Cluster {
	c := nodetest.New(t, 3, buckets)
	c.Fill(t, c.Nodes, keys, size)
	c.StartAttach(t)
	c.RoundTrip = func(from, to kv.NodeID) time.Duration {
		if min(from, to) == 3 {
			return 0
		}
		return farRoundTrip
	}
	return c
}

// setZones puts nodes 3 and 4 into one zone, without changing the placement.
func setZones(t *testing.T, c *nodetest.Cluster) {
	top := *c.Topology.Load()
	top.Nodes = slices.Clone(top.Nodes)
	for i := range top.Nodes {
		top.Nodes[i].Zone = []string{"a", "b", "c", "c"}[top.Nodes[i].ID-1]
	}
	c.SetTopology(t, top)
}

// runUntilTransferred returns the time until all current replicas have transferred their buckets.
func runUntilTransferred(t *testing.T, c *nodetest.Cluster) time.Duration {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for _, m := range c.Migrators {
		wg.Go(func() { m.Run(ctx) })
	}
	return waitUntilTransferred(t, c)
}

// waitUntilTransferred is runUntilTransferred for migrators that are already running.
func waitUntilTransferred(t *testing.T, c *nodetest.Cluster) time.Duration {
	t.Helper()
	start, want := time.Now(), len(c.MigratingBuckets())
	for _, m := range c.Migrators[:3] {
		for done, _ := m.TransferredBuckets(); len(done) < want; done, _ = m.TransferredBuckets() {
			if time.Sleep(50 * time.Millisecond); time.Since(start) > 2*time.Minute {
				t.Fatalf("node %v has transferred %d of %d buckets", m.Self, len(done), want)
			}
		}
	}
	c.CheckTransferred(t)
	return time.Since(start)
}

func TestSmallBucketsShareRoundTrips(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := startDistantAttach(t, 1024, 4000, 10)
		if n := runUntilTransferred(t, c) / farRoundTrip; n > 25 {
			t.Errorf("%d buckets took %d round trips, want at most 25", len(c.MigratingBuckets()), n)
		}
	})
}

// The replica in the receiver's zone sends all records.
func TestNearReplicaSends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startDistantAttach(t, 16, 500, 10)
		setZones(t, c)
		runUntilTransferred(t, c)
		for i, n := range c.Nodes[:3] {
			if sent := n.Counters.Sent.Load(); (sent > 0) != (i == 2) {
				t.Errorf("node %v sent %d records; only node 3 should send", n.ID, sent)
			}
		}
	})
}

// Node 3 acts like an earlier release and waits for the first replica, which prefers node 3.
func TestReplicasThatPreferEachOtherFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startDistantAttach(t, 16, 500, 10)
		setZones(t, c)
		c.Nodes[2].RoundTrip = nil
		runUntilTransferred(t, c)
	})
}

// latencyRecorder is a throttle without a limit that keeps the highest latency it was given.
type latencyRecorder struct {
	mu      sync.Mutex
	highest time.Duration
}

func (*latencyRecorder) Wait(context.Context, int) error { return nil }
func (*latencyRecorder) Refund(int)                      {}
func (r *latencyRecorder) RecordResponse(latency time.Duration, _ bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.highest = max(r.highest, latency)
}

// storeLargeRecords stores one chosen record in each migrating bucket whose first replica is the given node. Its
// message takes as much of a receiver's window as a full one.
func storeLargeRecords(t *testing.T, c *nodetest.Cluster, first kv.NodeID) {
	value := make([]byte, 64<<10)
	for i, left := 0, c.MigratingBuckets(); len(left) > 0; i++ {
		call := c.NewCall(string(key(i)))
		at := slices.Index(left, call.Bucket)
		if at < 0 {
			continue
		}
		left = slices.Delete(left, at, at+1)
		if c.View().Route(call.Bucket).Members[0] != first {
			continue
		}
		for _, n := range c.Nodes[:3] {
			call.Ballot, call.RecordEpoch, call.Item = 5, 1, kv.Item{Value: value, CAS: 5}
			if n.Local.Install(call); !call.Installed {
				t.Fatalf("failed to store a record: %v", call.Err)
			}
		}
	}
}

// A sender keeps its share of the receiver's 16 MiB in flight, however many buckets it sends. The
// round trips of TCP's slow start do not make the receiver count as slow, but a longer delay does.
func TestBytesInFlightAndSlowReceivers(t *testing.T) {
	for delay, wantSlow := range map[time.Duration]bool{6 * farRoundTrip: false, 4 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			c := startDistantAttach(t, 128, 0, 0)
			storeLargeRecords(t, c, 2)
			var recorder latencyRecorder
			var inFlight, highest atomic.Int64
			n := c.Nodes[1] // the first replica of 43 buckets
			send := n.Send
			n.Throttle = &recorder
			n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
				if k := bucketrpc.Kind(request[0]); k == bucketrpc.MsgTransfer || k == bucketrpc.MsgTransferCompressed {
					if requests := inFlight.Add(1); requests > highest.Load() {
						highest.Store(requests)
					}
					defer inFlight.Add(-1)
					time.Sleep(delay)
				}
				return send(ctx, to, request)
			}
			runUntilTransferred(t, c)
			if got := highest.Load(); got < 18 || got > 24 {
				t.Errorf("got up to %d requests in flight, want a third of 64", got)
			}
			if isSlow := recorder.highest > time.Second; isSlow != wantSlow {
				t.Errorf("a delay of %v was recorded as %v", delay, recorder.highest)
			}
		})
	}
}

// Only a transfer that restores a missing replica uses the throttle for rebuilds.
func TestOnlyRebuildsHavePriority(t *testing.T) {
	for _, replicaDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := startDistantAttach(t, 16, 500, 10)
			var ordinary, rebuild byteCounter
			for _, n := range c.Nodes {
				n.Throttle, n.RebuildThrottle = &ordinary, &rebuild
			}
			c.Nodes[2].Unreachable.Store(replicaDown)
			c.RunMigrators(t, 5*time.Second)
			// Node 4 replaces node 3 in only some of the buckets.
			if ordinary.bytes.Load() == 0 || (rebuild.bytes.Load() > 0) != replicaDown {
				t.Errorf("replica down: %v; got %d ordinary bytes and %d with priority", replicaDown, ordinary.bytes.Load(), rebuild.bytes.Load())
			}
		})
	}
}

type byteCounter struct {
	latencyRecorder
	bytes atomic.Int64
}

func (c *byteCounter) Wait(_ context.Context, bytes int) error {
	c.bytes.Add(int64(bytes))
	return nil
}
