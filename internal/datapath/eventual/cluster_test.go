package eventual

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/telemetry/retries"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// cluster is a set of nodes without a real network. Nodes on different sides of a partition cannot
// reach each other.
type cluster struct {
	top   *topology.Topology
	nodes []*node
	side  []atomic.Int32 // by node
}

type node struct {
	slowPeer kv.NodeID
	*Coordinator
	id      kv.NodeID
	latency time.Duration // Delay of its responses
	store   *memory.Engine
	// disk wraps store, and hintDisk the engine of the hints.
	disk, hintDisk *faultyEngine
	ownTop         atomic.Pointer[topology.Topology] // If set, it replaces the cluster's topology

	receivedBytes atomic.Int64 // Of the values in merges
	writtenBytes  atomic.Int64 // Of the values in store writes
}

type countingStore struct {
	*faultyEngine
	valueBytes *atomic.Int64
}

func (s countingStore) Write(w *store.Write) {
	s.valueBytes.Add(int64(len(w.Record.Item.Value)))
	s.faultyEngine.Write(w)
}

var errPartitioned = errors.New("cut off")

// topologies caches the results of newTopology by its arguments.
var topologies sync.Map

// newCluster returns size nodes with N=3. Keys that start with "c", "g", "h" or "k" are always-writable with quorums
// r and w.
func newCluster(t *testing.T, size, r, w int) *cluster {
	t.Helper()
	cached, ok := topologies.Load([3]int{size, r, w})
	if !ok {
		cached = newTopology(size, r, w)
		topologies.Store([3]int{size, r, w}, cached)
	}
	top := *cached.(*topology.Topology)
	top.Nodes = slices.Clone(top.Nodes) // Tests assign zones
	c := &cluster{top: &top, side: make([]atomic.Int32, size)}
	for i := range size {
		c.nodes = append(c.nodes, c.open(t, kv.NodeID(i+1)))
	}
	return c
}

// seal panics on an error, which is a mistake in the test.
func seal(top topology.Topology, err error) *topology.Topology {
	return topologytest.Seal(top, err)
}

func newTopology(size, r, w int) *topology.Topology {
	top := topologytest.New(topologytest.Shape{Nodes: size})
	for _, prefix := range []string{"c", "g", "h", "k"} {
		top = topologytest.AddNamespace(top, prefix, r, w, now())
	}
	return top
}

func (c *cluster) open(t *testing.T, id kv.NodeID) *node {
	t.Helper()
	n := &node{id: id}
	view := func() *topology.View {
		if top := n.ownTop.Load(); top != nil {
			return &top.View
		}
		return &c.top.View
	}
	engine := func() *memory.Engine {
		e, err := memory.Open(memory.Config{Buckets: c.top.Buckets})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		return e
	}
	n.store = engine()
	n.disk, n.hintDisk = &faultyEngine{Engine: n.store}, &faultyEngine{Engine: engine()}
	n.Coordinator = New(Config{
		Self: id, Local: replica.New(countingStore{n.disk, &n.writtenBytes}, id, view),
		OpenHintStore: func() (store.Engine, error) { return n.hintDisk, nil }, MaxHintBytes: 1 << 20,
		Retries: new(retries.Tracker), Log: slog.New(slog.DiscardHandler),
		Remote: func(to kv.NodeID) Peer { return link{c, n, c.nodes[to-1]} },
		Peers: peertest.Peers(len(c.top.Nodes), func(to kv.NodeID) nodestate.Peer {
			if c.side[id-1].Load() != c.side[to-1].Load() {
				return nodestate.Peer{State: nodestate.Down}
			}
			return nodestate.Peer{State: peertest.StateIf(to == n.slowPeer, nodestate.Slow)}
		}),
		OnNewerTopology: func(kv.NodeID) {},
		Topology:        view, Now: now, MaxValue: MaxValue, Timeout: time.Second,
		ReserveBallot: func(kv.Ballot) error { return nil },
	})
	if !n.OpenHints() {
		t.Fatal("no hints")
	}
	for b := range kv.Bucket(c.top.Buckets) { // As the migrator does at the start
		if n.cfg.Local.HasFormerCopy(b) {
			if err := n.cfg.Local.Drop(b, c.top.Route(b).ChangedEpoch); err != nil {
				t.Fatal(err)
			}
		}
	}
	return n
}

// now is 30 years ahead of synctest's clock, because earlier times are rejected as implausible.
func now() int64 { return time.Now().AddDate(30, 0, 0).UnixMilli() }

// link implements Peer between two nodes.
type link struct {
	*cluster
	from, to *node
}

func (l link) deliver(c *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	if l.side[l.from.id-1].Load() != l.side[l.to.id-1].Load() {
		c.Status, c.Err = replica.Failed, errPartitioned
		return true
	}
	s := replica.Server{Replica: l.to.cfg.Local, Hints: l.to.Hints}
	if l.to.latency == 0 {
		return do(s.ReplicaOrHints(c.Bucket), c)
	}
	// Copy the request, because the caller may continue before it is delivered.
	args := replica.CausalArgs{Record: c.Causal.Record, Reason: c.Causal.Reason, Watermark: c.Causal.Watermark}
	args.Record.Item.Value, args.Record.CausalMeta = bytes.Clone(args.Record.Item.Value), bytes.Clone(args.Record.CausalMeta)
	copied := replica.Call{Epoch: c.Epoch, Bucket: c.Bucket, Hash: c.Hash, Key: bytes.Clone(c.Key), ValueOf: c.ValueOf, Causal: &args}
	time.AfterFunc(l.to.latency, func() {
		do(s.ReplicaOrHints(c.Bucket), &copied)
		c.Status, c.Err, c.Found, c.Causal.Watermark = copied.Status, copied.Err, copied.Found, args.Watermark
		c.Done.OnCallDone(c)
	})
	return false
}

func (l link) Merge(c *replica.Call) bool {
	l.to.receivedBytes.Add(int64(len(c.Causal.Record.Item.Value)))
	return l.deliver(c, (*replica.Local).Merge)
}

func (l link) Fetch(c *replica.Call) bool { return l.deliver(c, (*replica.Local).Fetch) }

// partition puts the given nodes on side 1 and the rest on side 0.
func (c *cluster) partition(ids ...kv.NodeID) {
	for i := range c.side {
		on := int32(0)
		if slices.Contains(ids, kv.NodeID(i+1)) {
			on = 1
		}
		c.side[i].Store(on)
	}
}

// coordinatorOf returns the node that coordinates a key on one side.
func (c *cluster) coordinatorOf(key string, side int) *node {
	b := c.top.Space().Bucket(c.top.Space().Hash([]byte(key)))
	onSide := func(id kv.NodeID) bool { return int(c.side[id-1].Load()) == side }
	for _, id := range slices.Concat(c.top.Route(b).Members, c.top.Fallbacks(b, 1, onSide)) {
		if onSide(id) {
			return c.nodes[id-1]
		}
	}
	return nil
}

// do runs op on the key's coordinator on one side.
func (c *cluster) do(t *testing.T, side int, op kv.Op) kv.Result {
	t.Helper()
	b := kv.Batch{Ops: []kv.Op{op}}
	c.coordinatorOf(string(op.Key), side).Do(&b)
	if err := b.Results[0].Err; err != nil {
		t.Errorf("%v %s: %v", op.Kind, op.Key, err)
	}
	return b.Results[0]
}

func (c *cluster) set(t *testing.T, side int, key, value string) {
	t.Helper()
	if r := c.do(t, side, kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte(value)}); r.Status != kv.OK {
		t.Errorf("set %s: %v", key, r.Status)
	}
}

func (c *cluster) get(t *testing.T, side int, key string) string {
	t.Helper()
	r := c.do(t, side, kv.Op{Key: []byte(key)})
	if r.Status == kv.Miss {
		return "(none)"
	}
	return string(r.Item.Value)
}

func (c *cluster) incr(t *testing.T, side int, key string, delta uint64) uint64 {
	t.Helper()
	r := c.do(t, side, kv.Op{Kind: kv.Increment, Key: []byte(key), Delta: delta})
	if r.Status != kv.OK {
		t.Errorf("incr %s: %v", key, r.Status)
	}
	return r.Number
}

// siblings returns the sorted values that a node stores for a key.
func (c *cluster) siblings(t *testing.T, n *node, key string) (out []string) {
	t.Helper()
	h := c.top.Space().Hash([]byte(key))
	f, _, err := n.cfg.Local.Get(c.top.Space().Bucket(h), h, []byte(key), nil)
	if err != nil {
		t.Fatal(err)
	}
	record, err := store.DecodeCausal(&f.Record)
	if err != nil {
		t.Fatal(err)
	}
	for _, it := range record.Siblings(nil, c.top.FlushOf([]byte(key))) {
		out = append(out, string(it.Value))
	}
	slices.Sort(out)
	return out
}

// heal ends the partition and repairs the given keys.
func (c *cluster) heal(t *testing.T, keys ...string) {
	t.Helper()
	c.partition()
	for _, n := range c.nodes {
		n.HandOffHints(t.Context())
	}
	for _, key := range keys {
		if err := c.coordinatorOf(key, 0).EnsureReplicated([][]byte{[]byte(key)}); err != nil {
			t.Error(err)
		}
		b := c.top.Space().Bucket(c.top.Space().Hash([]byte(key)))
		var all []string
		for _, id := range c.top.Route(b).Members {
			all = append(all, fmt.Sprint(c.siblings(t, c.nodes[id-1], key)))
		}
		if slices.Sort(all); all[0] != all[len(all)-1] {
			t.Errorf("replicas of %s differ: %v", key, all)
		}
	}
}

// repair simulates anti-entropy repair of keys on one side, and notifies the coordinators.
func (c *cluster) repair(t *testing.T, side int, keys []string) {
	t.Helper()
	timestamps := make([]uint64, len(c.nodes))
	for i, n := range c.nodes {
		timestamps[i] = n.Timestamp()
	}
	for _, key := range keys {
		if err := c.coordinatorOf(key, side).EnsureReplicated([][]byte{[]byte(key)}); err != nil {
			t.Error(err)
		}
	}
	for b := range c.top.Buckets {
		route := c.top.Route(kv.Bucket(b))
		for _, id := range route.Members {
			if int(c.side[id-1].Load()) == side {
				c.nodes[id-1].OnBucketEqual(kv.Bucket(b), route.Epoch, timestamps[id-1], !slices.ContainsFunc(route.Members, func(id kv.NodeID) bool { return int(c.side[id-1].Load()) != side }))
				break
			}
		}
	}
}

// RequestPromise and SetWatermark implement WatermarkClient.
func (c *cluster) RequestPromise(ctx context.Context, to kv.NodeID, p *WatermarkRequest) (PromiseResponse, error) {
	return c.nodes[to-1].HandlePromise(ctx, p)
}

func (c *cluster) SetWatermark(_ context.Context, to kv.NodeID, p *WatermarkRequest) error {
	return c.nodes[to-1].HandleWatermark(p)
}

// sweep sweeps every bucket on every node.
func (c *cluster) sweep(t *testing.T) {
	t.Helper()
	for _, n := range c.nodes {
		s := sweep.Sweeper{
			Replica: n.cfg.Local, Schedule: n.cfg.Local.Sweeps, Now: n.cfg.Now, OnError: func(_ kv.Bucket, err error) { t.Error(err) },
			Expire: func(keys [][]byte) {
				var b kv.Batch
				for _, k := range keys {
					b.Add().Key = k
				}
				n.Do(&b)
			},
		}
		for b := range c.top.Buckets {
			if err := s.Sweep(t.Context(), kv.Bucket(b)); err != nil {
				t.Error(err)
			}
		}
	}
}
