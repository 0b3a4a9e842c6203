package transfer_test

import (
	"bytes"
	"context"
	"math"
	"sync"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/nodetest"
	"unkai/internal/replication/transfer"
)

// counted is what the movers say that their nodes hold of a bucket: the most, and how many
// have said that they have not counted.
func (g *growing) counted(t *testing.T) (most map[unkai.Bucket]int64, not int) {
	t.Helper()
	most = map[unkai.Bucket]int64{}
	for _, m := range g.Migrators[:3] {
		buckets, held := m.TransferredBuckets()
		for i, b := range buckets {
			if held[i] < 0 {
				not++
			}
			most[b] = max(most[b], held[i])
		}
	}
	return most, not
}

// What was sent is counted once more when a mover that has forgotten so finds it there
// already; who only looked after another one says that it has not counted.
func TestWhatIsThereAlreadyIsCounted(t *testing.T) {
	grow(t, 500, func(t *testing.T, g *growing) {
		g.StartAttach(t)
		g.RunMigrators(t, 3*time.Second)
		before, not := g.counted(t)
		if not != 2*len(g.MigratingBuckets()) || len(before) != len(g.MigratingBuckets()) {
			t.Fatalf("of %d buckets two replicas have not counted, and it is %d", len(g.MigratingBuckets()), not)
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
				t.Errorf("bucket %d: %d bytes were counted, and it holds %d", b, n, want)
			}
		}
		for i, n := range g.Nodes { // as after a crash of all
			g.Migrators[i] = &transfer.Migrator{Client: n.Client, Buckets: n.Local}
		}
		g.RunMigrators(t, 3*time.Second)
		after, _ := g.counted(t)
		for b, n := range before {
			if after[b] != n {
				t.Errorf("bucket %d: %d bytes after a crash, %d before", b, after[b], n)
			}
		}
	})
}

// Who sends how much is what the plan says, also when those who join cannot take it over
// at first, and so is how long it takes at a throttle.
func TestThePlanIsHowItIsSent(t *testing.T) {
	grow(t, 0, func(t *testing.T, g *growing) {
		const keys, each, throttle = 2000, 1000, 10_000
		for i := range keys {
			nodetest.RunOps(g.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Set, Key: key(i), Value: bytes.Repeat([]byte{byte(i)}, each)})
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
		plan, err := pre.Plan(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{4}}, loads)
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
		var all sync.WaitGroup
		for _, m := range g.Migrators {
			all.Go(func() { m.Run(ctx) })
		}
		g.Nodes[3].DropsBucketRPCs.Store(true) // it has not heard of anything yet
		time.Sleep(700 * time.Millisecond)
		g.Nodes[3].DropsBucketRPCs.Store(false)
		began := time.Now()
		for g.CheckTransferred(t) < 3 && time.Since(began) < time.Hour {
			time.Sleep(time.Second)
		}
		took := time.Since(began)
		cancel()
		all.Wait()
		if want := time.Duration(plan.ExpectedMillis) * time.Millisecond; math.Abs(float64(took-want)) > 0.2*float64(want) {
			t.Errorf("it took %v, and the plan says %v", took, want)
		}
		said := map[unkai.NodeID]int64{}
		for _, f := range plan.Transfers {
			said[f.From] += f.Size.Bytes
		}
		for _, n := range g.Nodes {
			got := n.Counters.Sent.Load() * (each + 7)
			if math.Abs(float64(got-said[n.ID])) > 0.2*float64(said[n.ID]) {
				t.Errorf("node %v has sent %d bytes, and the plan says %d", n.ID, got, said[n.ID])
			}
		}
		t.Logf("it took %v; %+v", took, plan.Transfers)
	})
}
