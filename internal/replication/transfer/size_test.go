package transfer_test

import (
	"bytes"
	"context"
	"math"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/replication/transfer"
	"unkai/internal/test/nodetest"
)

// reportedSizes returns the largest size that a migrator reports for each bucket, and the number of
// reports of an unknown size.
func (g *growingCluster) reportedSizes(t *testing.T) (sizes map[kv.Bucket]int64, unknown int) {
	t.Helper()
	sizes = map[kv.Bucket]int64{}
	for _, m := range g.Migrators[:3] {
		buckets, bytes := m.TransferredBuckets()
		for i, b := range buckets {
			if bytes[i] < 0 {
				unknown++
			}
			sizes[b] = max(sizes[b], bytes[i])
		}
	}
	return sizes, unknown
}

// After a restart, the preferred sender measures a bucket that it has already sent. The other
// replicas report an unknown size.
func TestSizeIsReportedAfterRestart(t *testing.T) {
	withGrowingCluster(t, 500, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		g.RunMigrators(t, 3*time.Second)
		before, unknown := g.reportedSizes(t)
		if unknown != 2*len(g.MigratingBuckets()) || len(before) != len(g.MigratingBuckets()) {
			t.Fatalf("want two unknown sizes for each of %d buckets, got %d", len(g.MigratingBuckets()), unknown)
		}
		for b, n := range before {
			want := int64(0)
			for e, err := range g.Nodes[3].Engine.Scan(b) {
				if err != nil {
					t.Fatal(err)
				}
				want += int64(len(e.Key) + len(e.Record.Item.Value))
			}
			if n != want || n == 0 {
				t.Errorf("bucket %d: got %d bytes, want %d", b, n, want)
			}
		}
		for i, n := range g.Nodes { // simulate a crash of all nodes
			g.Migrators[i] = &transfer.Migrator{Client: n.Client, Buckets: n.Local}
		}
		g.RunMigrators(t, 3*time.Second)
		after, _ := g.reportedSizes(t)
		for b, n := range before {
			if after[b] != n {
				t.Errorf("bucket %d: %d bytes after a crash, %d before", b, after[b], n)
			}
		}
	})
}

// The plan predicts the bytes that each node sends and the throttled duration, even if the receiver
// fails at first.
func TestTransferMatchesPlan(t *testing.T) {
	withGrowingCluster(t, 0, func(t *testing.T, g *growingCluster) {
		const keys, each, throttle = 1000, 1000, 40_000
		for i := range keys {
			nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Set, Key: key(i), Value: bytes.Repeat([]byte{byte(i)}, each)})
		}
		pre, err := g.Topology.Load().Join(topology.Node{ID: 4, Weight: 1})
		if err != nil {
			t.Fatal(err)
		}
		if pre, err = pre.SetThrottle(throttle); err != nil {
			t.Fatal(err)
		}
		loads := []topology.NodeLoad{{Node: 4, Alive: true}}
		for _, n := range g.Nodes {
			loads = append(loads, topology.NodeLoad{Node: n.ID, Alive: true, Bytes: n.Engine.Stats().Bytes})
		}
		plan, err := pre.Plan(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{4}}, loads)
		if err != nil {
			t.Fatal(err)
		}
		g.StartAttach(t)
		top, err := g.Topology.Load().SetThrottle(throttle)
		if err != nil {
			t.Fatal(err)
		}
		g.SetTopology(t, top)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for _, m := range g.Migrators {
			wg.Go(func() { m.Run(ctx) })
		}
		g.Nodes[3].DropsBucketRPCs.Store(true) // as if it had not seen the new topology yet
		time.Sleep(700 * time.Millisecond)
		g.Nodes[3].DropsBucketRPCs.Store(false)
		start := time.Now()
		waitUntilTransferred(t, g.Cluster)
		took := time.Since(start)
		cancel()
		wg.Wait()
		if want := time.Duration(plan.ExpectedMillis) * time.Millisecond; math.Abs(float64(took-want)) > 0.2*float64(want) {
			t.Errorf("transfer took %v, want about %v", took, want)
		}
		planned := map[kv.NodeID]int64{}
		for _, f := range plan.Transfers {
			planned[f.From] += f.Size.Bytes
		}
		for _, n := range g.Nodes {
			got := n.Counters.Sent.Load() * (each + 7)
			if math.Abs(float64(got-planned[n.ID])) > 0.2*float64(planned[n.ID]) {
				t.Errorf("node %v sent %d bytes, want about %d", n.ID, got, planned[n.ID])
			}
		}
		t.Logf("it took %v; %+v", took, plan.Transfers)
	})
}

// A sender that adds one missing record to a transferred bucket does not count the whole bucket.
func TestTransferredBytesCountsOnlySentRecords(t *testing.T) {
	const keys, maxRecordSize = 5000, int64(len("key5000") + len("value"))
	withGrowingCluster(t, keys, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		g.RunMigrators(t, 3*time.Second)
		missed := keys
		for g.NewCall(string(key(missed))).Bucket != g.MigratingBuckets()[0] {
			missed++
		}
		g.Nodes[3].Unreachable.Store(true)
		nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Set, Key: key(missed), Value: []byte("value")})
		g.Nodes[3].Unreachable.Store(false)
		for i, n := range g.Nodes { // forget which buckets were transferred
			g.Migrators[i] = &transfer.Migrator{Client: n.Client, Buckets: n.Local}
		}
		g.RunMigrators(t, 3*time.Second)
		var records, size int64
		for _, m := range g.Migrators {
			records, size = records+m.TransferredRecords(), size+m.TransferredBytes()
		}
		if records == 0 || records > keys/16/2 {
			t.Fatalf("sent %d records, want a small part of one bucket", records)
		}
		if size == 0 || size > records*maxRecordSize {
			t.Errorf("counted %d bytes for %d records of at most %d bytes", size, records, maxRecordSize)
		}
	})
}
