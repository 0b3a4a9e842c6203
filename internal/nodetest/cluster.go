// Package nodetest has small clusters without a network, in which replicas are compared and
// buckets moved (for tests only).
package nodetest

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/query/indexes"
	"unkai/internal/query/listing"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// Cluster is some nodes that hold all keys, and what is between them.
type Cluster struct {
	Topology   atomic.Pointer[topology.Topology]
	Nodes      []*Node
	Migrators  []*transfer.Migrator // theirs
	Bytes      atomic.Int64
	Requests   atomic.Int64 // questions of those who compare
	Now        atomic.Int64
	WrapEngine func(store.Engine) store.Engine // of the next node; nil: none
}

// Node is one of them. What it does by itself has to be run.
type Node struct {
	*repair.Repairer
	ID                unkai.NodeID
	Engine            store.Engine
	Local             *replica.Local
	Coordinator       *coordinator.Coordinator
	Eventual          *eventual.Coordinator // of always writable keys
	Lister            *listing.Lister
	Indexes           *indexes.Maintainer
	Unreachable       atomic.Bool
	DropsReplicaCalls atomic.Bool // to coordinators only
	DropsBucketRPCs   atomic.Bool // seems to be alive, and does not answer who compares
	// OnLostAccept, if any, is called when the answer to an accept of this node gets lost.
	OnLostAccept atomic.Pointer[func()]
}

// New is a cluster of so many nodes; wrap puts something around the engine of each.
func New(t testing.TB, size, buckets int, wrap ...func(store.Engine) store.Engine) *Cluster {
	t.Helper()
	c := &Cluster{}
	if len(wrap) > 0 {
		c.WrapEngine = wrap[0]
	}
	c.Now.Store(1_000_000)
	top := topology.New(42, buckets, size, size/2+1, size/2+1, topology.Node{ID: 1, Weight: 1})
	var ids []unkai.NodeID
	for id := unkai.NodeID(2); int(id) <= size; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	top, err := top.Attach(ids...)
	if err != nil {
		t.Fatal(err)
	}
	var all []unkai.Bucket
	for b := range buckets {
		all = append(all, unkai.Bucket(b))
	}
	top = top.AdvanceMigrations(all, nil, 1<<16, func(unkai.Bucket) int64 { return 0 })
	top = top.AdvanceMigrations(nil, all, 1<<16, nil)
	c.SetTopology(t, top)
	for i := range size {
		c.add(t, unkai.NodeID(i+1), buckets)
	}
	return c
}

// SetTopology gives all nodes another topology.
func (c *Cluster) SetTopology(t testing.TB, top topology.Topology) {
	t.Helper()
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	c.Topology.Store(&top)
}

func (c *Cluster) add(t testing.TB, id unkai.NodeID, buckets int) {
	t.Helper()
	e, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	n := &Node{ID: id, Engine: e}
	if c.WrapEngine != nil {
		n.Engine = c.WrapEngine(n.Engine)
	}
	n.Local = replica.New(n.Engine, id, c.Topology.Load)
	n.Coordinator = coordinator.New(coordinator.Config{
		Self: id, Local: n.Local, Topology: c.Topology.Load, Now: c.Now.Load, MaxValue: 1 << 20, Timeout: time.Second,
		Remote: func(to unkai.NodeID) coordinator.Replica { return link{n, c.Nodes[to-1]} },
		Alive:  func(to unkai.NodeID) bool { return !c.Nodes[to-1].Unreachable.Load() },
	})
	n.Local.Lineage = n.Coordinator.Lineage
	kept, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = kept.Close() })
	n.Eventual = eventual.New(eventual.Config{
		Self: id, Local: n.Local, OpenHintStore: func() (store.Engine, error) { return kept, nil }, MaxHintBytes: 1 << 20, Topology: c.Topology.Load, Now: c.Now.Load,
		MaxValue: 1 << 20, Timeout: time.Second, OnNewerTopology: func(unkai.NodeID) {}, ReserveBallot: n.Coordinator.ReserveBallot,
		Remote: func(to unkai.NodeID) eventual.Peer { return link{n, c.Nodes[to-1]} },
		Alive:  func(to unkai.NodeID) bool { return !c.Nodes[to-1].Unreachable.Load() },
	})
	if !n.Eventual.OpenHints() {
		t.Fatal("no hints")
	}
	same := func(_ context.Context, to unkai.NodeID, sum uint64) (bool, error) {
		if n.Unreachable.Load() || c.Nodes[to-1].Unreachable.Load() || c.Nodes[to-1].DropsBucketRPCs.Load() {
			return false, errAway
		}
		c.Requests.Add(1)
		return c.Nodes[to-1].HandlePairDigest(id, sum), nil
	}
	n.Repairer = &repair.Repairer{Now: func() int64 { return time.Now().UnixMilli() }, OnBucketEqual: n.Eventual.OnBucketEqual, Timestamp: n.Eventual.Timestamp, ComparePairDigest: same, Client: &bucketrpc.Client{
		Self: id, Topology: c.Topology.Load, Replica: n.Local,
		EnsureReplicated: func(keys [][]byte) error {
			return router.EnsureReplicated(c.Topology.Load(), n.Coordinator, n.Eventual, keys)
		},
		Log:       slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
		Reachable: func(to unkai.NodeID) bool { return !c.Nodes[to-1].Unreachable.Load() },
		Send: func(_ context.Context, to unkai.NodeID, q []byte) ([]byte, error) {
			if n.Unreachable.Load() || c.Nodes[to-1].Unreachable.Load() || c.Nodes[to-1].DropsBucketRPCs.Load() {
				return nil, errAway
			}
			c.Requests.Add(1)
			c.Bytes.Add(int64(len(q)))
			a, err := c.Dispatch(to, slices.Clone(q))
			c.Bytes.Add(int64(len(a)))
			return a, err
		},
	}}
	n.Indexes = indexes.Open(indexes.Config{
		Engine: n.Engine, Topology: c.Topology.Load, StateFile: &file{}, WaitForThrottle: n.WaitForThrottle, CanPurge: n.CanPurge, Log: n.Log,
	})
	n.Lister = &listing.Lister{Client: n.Client, Now: c.Now.Load, RunBatch: c.read, Indexes: n.Indexes}
	c.Nodes = append(c.Nodes, n)
	c.Migrators = append(c.Migrators, &transfer.Migrator{Client: n.Client, Buckets: n.Local, StoreHint: n.Eventual.StoreHint})
}

// Restart has a node begin anew with what it has stored.
func (c *Cluster) Restart(t testing.TB, i int) {
	t.Helper()
	wrap, e, last := c.WrapEngine, c.Nodes[i].Engine, len(c.Nodes)
	c.WrapEngine = func(store.Engine) store.Engine { return e }
	c.add(t, c.Nodes[i].ID, c.Topology.Load().Buckets)
	c.WrapEngine = wrap
	c.Nodes[i], c.Migrators[i] = c.Nodes[last], c.Migrators[last]
	c.Nodes, c.Migrators = c.Nodes[:last], c.Migrators[:last]
}

// file is one in memory.
type file struct{ text []byte }

// Load implements indexes.File.
func (f *file) Load() ([]byte, error) {
	if f.text == nil {
		return nil, fs.ErrNotExist
	}
	return f.text, nil
}

// Save implements indexes.File.
func (f *file) Save(b []byte) error {
	f.text = b
	return nil
}

// Dispatch has a node answer a question about replicas.
func (c *Cluster) Dispatch(to unkai.NodeID, question []byte) ([]byte, error) {
	return bucketrpc.Dispatch(question, c.Nodes[to-1].Lister.Handle, c.Migrators[to-1].Handle, c.Nodes[to-1].Handle)
}

// read runs operations as a gateway does: at the first replica of each key that is there.
func (c *Cluster) read(b *unkai.Batch) {
	top := c.Topology.Load()
	for len(b.Results) < len(b.Ops) {
		op := b.Ops[len(b.Results)]
		one := unkai.Batch{Ops: []unkai.Op{op}}
		for _, id := range top.Route(top.Space().Bucket(top.Space().Hash(op.Key))).Members {
			if n := c.Nodes[id-1]; !n.Unreachable.Load() {
				(&router.Dispatcher{Topology: c.Topology.Load, Strong: n.Coordinator, Eventual: n.Eventual}).Dispatch(&one)
				break
			}
		}
		if len(one.Results) == 0 {
			one.Results = []unkai.Result{{Status: unkai.Failed, Err: errAway}}
		}
		b.Results = append(b.Results, one.Results[0])
	}
}

var errAway = errors.New("away")

// link is a replica as another node reaches it.
type link struct{ from, to *Node }

func (l link) ask(c *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	if l.from.Unreachable.Load() || l.to.Unreachable.Load() || l.to.DropsReplicaCalls.Load() {
		c.Status, c.Err = replica.Failed, errAway
		return true
	}
	return do(l.to.Local, c)
}

// Merge and Fetch implement eventual.Peer.
func (l link) Merge(c *replica.Call) bool { return l.askKnown(c, (*replica.Local).Merge) }
func (l link) Fetch(c *replica.Call) bool { return l.askKnown(c, (*replica.Local).Fetch) }

func (l link) askKnown(c *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	s := replica.Server{Replica: l.to.Local, Hints: l.to.Eventual.Hints}
	return l.ask(c, func(_ *replica.Local, c *replica.Call) bool { return do(s.ReplicaOrHints(c.Bucket), c) })
}

func (l link) Read(c *replica.Call) bool    { return l.ask(c, (*replica.Local).Read) }
func (l link) Prepare(c *replica.Call) bool { return l.ask(c, (*replica.Local).Prepare) }
func (l link) Accept(c *replica.Call) bool {
	done := l.ask(c, (*replica.Local).Accept)
	if lost := l.from.OnLostAccept.Load(); lost != nil {
		c.Status, c.Err = replica.Unknown, errAway
		(*lost)()
	}
	return done
}

// RebuildTrees has all nodes know what their buckets sum up to.
func (c *Cluster) RebuildTrees(t testing.TB) {
	t.Helper()
	for _, n := range c.Nodes {
		for b := range c.Topology.Load().Buckets {
			if n.Local.NeedsRebuild(unkai.Bucket(b)) {
				if err := n.Local.RebuildTree(t.Context(), unkai.Bucket(b)); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// NewCall is a question about a key, to be asked directly.
func (c *Cluster) NewCall(key string) *replica.Call {
	top := c.Topology.Load()
	hash := top.Space().Hash([]byte(key))
	b := top.Space().Bucket(hash)
	return &replica.Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte(key)}
}

// Accept has one replica accept a value, or a tombstone if it is "".
func (c *Cluster) Accept(t testing.TB, n *Node, key, value string, b unkai.Ballot) replica.Status {
	t.Helper()
	q := c.NewCall(key)
	q.Ballot = b
	if value != "" {
		q.Item = unkai.Item{Value: []byte(value), CAS: uint64(b)}
	}
	if !n.Local.Accept(q) {
		t.Fatal("a memory store answers at once")
	}
	return q.Status
}

// StoredRecord is what a node holds of a key.
func (c *Cluster) StoredRecord(t testing.TB, n *Node, key string) store.Record {
	t.Helper()
	q := c.NewCall(key)
	f, _, err := n.Local.Get(q.Bucket, q.Hash, q.Key, nil)
	if err != nil {
		t.Fatal(err)
	}
	return f.Record
}

// DifferingBuckets is how many buckets are not equal at all replicas.
func (c *Cluster) DifferingBuckets() (n int) {
	for b := range unkai.Bucket(c.Topology.Load().Buckets) {
		for _, o := range c.Nodes[1:] {
			if o.Local.TreeInfo(b).Root != c.Nodes[0].Local.TreeInfo(b).Root {
				n++
				break
			}
		}
	}
	return n
}

// RunOps does operations at a coordinator.
func RunOps(c *coordinator.Coordinator, ops ...unkai.Op) []unkai.Result {
	b := unkai.Batch{Ops: ops}
	for len(b.Results) < len(b.Ops) {
		c.Do(&b)
	}
	return b.Results
}

// StartAttach has a fourth node join and every bucket that it shall hold set out.
func (c *Cluster) StartAttach(t *testing.T) {
	t.Helper()
	top, err := c.Topology.Load().Join(topology.Node{ID: 4, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	c.SetTopology(t, top)
	c.add(t, 4, top.Buckets)
	if top, err = top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{4}}, nil, 1); err != nil {
		t.Fatal(err)
	}
	c.SetTopology(t, top.AdvanceMigrations(nil, nil, top.Buckets, nil))
}

// RunMigrators runs the movers for so long.
func (c *Cluster) RunMigrators(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for _, m := range c.Migrators {
		all.Go(func() { m.Run(ctx) })
	}
	time.Sleep(d)
	cancel()
	all.Wait()
}

// MigratingBuckets are the buckets on their way.
func (c *Cluster) MigratingBuckets() (out []unkai.Bucket) {
	top := c.Topology.Load()
	for b := range unkai.Bucket(top.Buckets) {
		if top.Route(b).Joining {
			out = append(out, b)
		}
	}
	return out
}

// CheckTransferred checks that of what each node has said to be transferred enough of the joining
// set hold at least as much, and gives how many have said it of all buckets.
func (c *Cluster) CheckTransferred(t *testing.T) (said int) {
	t.Helper()
	top := c.Topology.Load()
	for i, m := range c.Migrators[:3] {
		buckets, _ := m.TransferredBuckets()
		if slices.Equal(buckets, c.MigratingBuckets()) {
			said++
		}
		for _, b := range buckets {
			for e, err := range c.Nodes[i].Engine.Scan(b) {
				if err != nil {
					t.Fatal(err)
				}
				have := 0
				for _, seat := range top.ReplicaSets[b].Joining {
					n, _ := top.NodeBySeat(seat)
					f, _, err := c.Nodes[n.ID-1].Local.Get(b, e.Hash, e.Key, nil)
					was := register.State{Accepted: e.Record.Ballot, Epoch: e.Record.Epoch}
					if err == nil && !was.IsNewerThan(f.Record.Epoch, f.Record.Ballot) {
						have++
					}
				}
				if have < 2 {
					t.Errorf("node %d has transferred bucket %d, and %d of the joining replicas hold what it does of %q", i+1, b, have, e.Key)
				}
			}
		}
	}
	return said
}
