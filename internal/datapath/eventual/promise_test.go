package eventual_test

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
	"unkai/internal/core/topology"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/topologytest"
)

// cartCluster is a cluster whose keys with the prefix "cart:" are always-writable. It implements
// eventual.WatermarkClient.
type cartCluster struct {
	*nodetest.Cluster
	t *testing.T
}

func newCartCluster(t *testing.T, size int, wrap ...func(store.Engine) store.Engine) cartCluster {
	t.Helper()
	c := cartCluster{nodetest.New(t, size, 16, wrap...), t}
	c.Now.Store(1_800_000_000_000)
	c.Topology.Store(topologytest.AddNamespace(c.top(), "cart:", 1, 1, 1))
	c.RebuildTrees(t)
	return c
}

func (c cartCluster) top() *topology.Topology { return c.Topology.Load() }

func (c cartCluster) change(next topology.Topology, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
	c.SetTopology(c.t, next)
}

// reachOnly makes all other nodes unreachable.
func (c cartCluster) reachOnly(nodes ...*nodetest.Node) {
	for _, n := range c.Nodes {
		n.Unreachable.Store(!slices.Contains(nodes, n))
	}
}

// retire detaches an unreachable node, which stays a member without buckets.
func (c cartCluster) retire(id kv.NodeID) {
	c.t.Helper()
	c.change(c.top().StartJob(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{id}}, nil, 1, id))
	var all []kv.Bucket
	for b := range kv.Bucket(c.top().Buckets) {
		all = append(all, b)
	}
	for _, step := range [][2][]kv.Bucket{{nil, nil}, {all, nil}, {nil, all}} {
		c.change(c.top().AdvanceMigrations(step[0], step[1], c.top().Buckets, nil), nil)
	}
	next, ok := c.top().AdvanceJob(nil, 2, id)
	if !ok || next.Job != nil || len(next.Nodes) != len(c.Nodes) {
		c.t.Fatalf("job %+v, nodes %+v", next.Job, next.Nodes)
	}
	c.change(next, nil)
}

func cartKeys(name string, count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint("cart:", name, i))
	}
	return keys
}

// run sends one operation per key to a node.
func (c cartCluster) run(n *nodetest.Node, kind kv.Kind, keys []string) *kv.Batch {
	b := new(kv.Batch)
	for _, key := range keys {
		op := b.Add()
		op.Kind, op.Key = kind, []byte(key)
		if kind == kv.Set {
			op.Value = []byte("value")
		}
	}
	n.Eventual.Do(b)
	return b
}

func (c cartCluster) mustRun(n *nodetest.Node, kind kv.Kind, keys []string) {
	c.t.Helper()
	for i, res := range c.run(n, kind, keys).Results {
		if res.Status != kv.OK {
			c.t.Fatalf("%v %s: %+v", kind, keys[i], res)
		}
	}
}

// countValues returns how many of the keys a node stores with a value.
func (c cartCluster) countValues(n *nodetest.Node, keys []string) (count int) {
	for _, key := range keys {
		if string(c.StoredRecord(c.t, n, key).Item.Value) == "value" {
			count++
		}
	}
	return count
}

func (c cartCluster) RequestPromise(
	ctx context.Context, to kv.NodeID, req *eventual.WatermarkRequest,
) (eventual.PromiseResponse, error) {
	return c.Nodes[to-1].Eventual.HandlePromise(ctx, req)
}

func (c cartCluster) SetWatermark(_ context.Context, to kv.NodeID, req *eventual.WatermarkRequest) error {
	return c.Nodes[to-1].Eventual.HandleWatermark(req)
}

// runRound lets the leaders collect promises, repairs the keys, and reports the replicas as equal. It then sweeps.
func (c cartCluster) runRound(keys []string) {
	c.t.Helper()
	c.Now.Add(10_000)
	for _, n := range c.Nodes {
		n.Eventual.HandOffHints(c.t.Context())
	}
	for _, n := range c.Nodes {
		n.Eventual.AdvanceWatermarks(c.t.Context(), c)
	}
	for _, key := range keys {
		if err := c.Nodes[0].Eventual.EnsureReplicated([][]byte{[]byte(key)}); err != nil {
			c.t.Fatal(err)
		}
	}
	for _, n := range c.Nodes {
		sweeper := sweep.Sweeper{Replica: n.Local, Schedule: n.Local.Sweeps, Now: c.Now.Load}
		for b := range kv.Bucket(c.top().Buckets) {
			n.Eventual.OnBucketEqual(b, c.top().Route(b).Epoch, n.Eventual.Timestamp(), true)
			if err := sweeper.Sweep(c.t.Context(), b); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

// purgeTombstones runs rounds until the first node has no tombstone. It calls afterRound after each.
func (c cartCluster) purgeTombstones(keys []string, afterRound func(round int)) {
	c.t.Helper()
	for round := 0; c.Nodes[0].Engine.Stats().Tombstones > 0; round++ {
		if round == 10 {
			c.t.Fatal("the tombstones were not purged")
		}
		c.runRound(keys)
		afterRound(round)
	}
}

// A retired node has the only copy of some writes in buckets that it has yet to drop. The watermark must wait for
// them, however long the handoff takes.
func TestWatermarkWaitsForFormerCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCartCluster(t, 4)
		others, alone := c.Nodes[:3], c.Nodes[3]
		written, deleted := cartKeys("written", 100), cartKeys("deleted", 100)
		c.reachOnly(alone)
		c.mustRun(alone, kv.Set, written)
		c.reachOnly(others...)
		c.mustRun(others[0], kv.Set, deleted)
		c.mustRun(others[0], kv.Delete, deleted)
		c.retire(alone.ID)

		c.reachOnly(c.Nodes...)
		for range 5 {
			c.runRound(deleted)
		}
		c.RunMigrators(t, time.Second)
		c.purgeTombstones(deleted, func(int) {})
		for _, n := range others {
			if got := c.countValues(n, written); got != len(written) {
				t.Errorf("node %v has %d of %d acknowledged writes", n.ID, got, len(written))
			}
		}
	})
}

// lazyStore is a store with a weak sync policy: only a forced fsync makes its contents durable.
type lazyStore struct {
	store.Engine
	t *testing.T

	mu         sync.Mutex
	entries    [16][]store.Entry
	watermarks [16]kv.Watermark
}

func (s *lazyStore) Barrier(w *store.Write) {
	if w.ForceSync {
		s.sync()
	}
	s.Engine.Barrier(w)
}

func (s *lazyStore) sync() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for b := range kv.Bucket(len(s.entries)) {
		s.entries[b], s.watermarks[b] = nil, s.Watermark(b)
		for e, err := range s.Scan(b) {
			if err != nil {
				s.t.Error(err)
			}
			s.entries[b] = append(s.entries[b], e.Clone())
		}
	}
}

type ignoreWrite struct{}

func (ignoreWrite) WriteDone(*store.Write) {}

// losePower restarts a node with the durable contents of its lazyStore.
func (c cartCluster) losePower(i int) {
	s := c.Nodes[i].Engine.(*lazyStore)
	for b := range kv.Bucket(len(s.entries)) {
		err := s.DropBucket(b)
		if err == nil {
			err = s.SetWatermark(b, s.watermarks[b])
		}
		if err != nil {
			c.t.Fatal(err)
		}
		for _, e := range s.entries[b] {
			s.Write(&store.Write{Bucket: b, Hash: e.Hash, Key: e.Key, Record: e.Record, Callback: ignoreWrite{}})
		}
	}
	c.Restart(c.t, i)
}

func newLazyCluster(t *testing.T, size int) cartCluster {
	t.Helper()
	return newCartCluster(t, size, func(e store.Engine) store.Engine { return &lazyStore{Engine: e, t: t} })
}

// A node loses unsynced writes after the tombstones are purged, and also after any one of the rounds before.
func TestPowerLossRestoresNoDeletedKey(t *testing.T) {
	for firstLoss := -1; firstLoss < 4; firstLoss++ {
		synctest.Test(t, func(t *testing.T) {
			c := newLazyCluster(t, 3)
			keys := cartKeys("", 20)
			c.mustRun(c.Nodes[0], kv.Set, keys)
			c.Nodes[2].Engine.(*lazyStore).sync()
			c.mustRun(c.Nodes[0], kv.Delete, keys)
			c.purgeTombstones(keys, func(round int) {
				if round == firstLoss {
					c.losePower(2)
				}
			})
			c.losePower(2)
			c.runRound(keys)
			if got := c.countValues(c.Nodes[0], keys); got > 0 {
				t.Errorf("first loss after round %d: %d deleted keys have returned", firstLoss, got)
			}
		})
	}
}

// The sender of a hint deletes its copy, which it may have fsynced. The receiver's sync policy must not weaken that.
func TestHandoffSurvivesPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLazyCluster(t, 4)
		others, alone := c.Nodes[:3], c.Nodes[3]
		keys := cartKeys("", 100)
		c.reachOnly(alone)
		c.mustRun(alone, kv.Set, keys)
		c.retire(alone.ID)
		c.reachOnly(c.Nodes...)
		c.RunMigrators(t, time.Second)
		alone.Eventual.HandOffHints(t.Context())
		for i := range others {
			c.losePower(i)
			if got := c.countValues(c.Nodes[i], keys); got != len(keys) {
				t.Errorf("node %d has %d of %d writes", i+1, got, len(keys))
			}
		}
	})
}

// The replicas of a bucket have changed since a slow drop saved its writes. The node may have accepted more in
// between, so the drop must delete nothing.
func TestDropEndsWhenReplicasChange(t *testing.T) {
	c := newCartCluster(t, 4)
	alone := c.Nodes[3]
	keys := cartKeys("", 1)
	b := c.NewCall(keys[0]).Bucket
	savedAt := c.top().Route(b).ChangedEpoch
	c.reachOnly(alone)
	c.mustRun(alone, kv.Set, keys)
	c.retire(alone.ID)
	err := alone.Local.Drop(b, savedAt)
	if left := c.countValues(alone, keys); !errors.Is(err, replica.ErrReplicasChanged) || left != 1 {
		t.Errorf("the drop returned %v, and left %d values", err, left)
	}
}
