// Package nodetest builds small in-process clusters, without a network. [New] starts all components of the nodes.
// [NewReplicas] starts only their replicas, for a test that connects the coordinators through its own network.
package nodetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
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
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// Cluster is a set of nodes that call each other directly.
type Cluster struct {
	Topology  atomic.Pointer[topology.Topology] // Of every node without an OwnTopology
	Nodes     []*Node
	Migrators []*transfer.Migrator // indexed like Nodes
	Bytes     atomic.Int64
	Requests  atomic.Int64 // bucket RPCs and pair digest calls
	Now       atomic.Int64
	// RoundTrip, if set, returns the time that a bucket RPC takes between two nodes.
	RoundTrip  func(from, to kv.NodeID) time.Duration
	WrapEngine func(store.Engine) store.Engine // wraps the engine of each node added; may be nil
}

// Node is a member of a Cluster. Its background loops run only if the test starts them.
type Node struct {
	*repair.Repairer
	ID                kv.NodeID
	Engine            store.Engine
	HintEngine        *SwappableEngine
	Local             *replica.Local
	Coordinator       *coordinator.Coordinator
	Eventual          *eventual.Coordinator // for always-writable keys
	Lister            *listing.Lister
	Indexes           *indexes.Maintainer
	Unreachable       atomic.Bool
	DropsReplicaCalls atomic.Bool // fails calls from coordinators only
	DropsBucketRPCs   atomic.Bool // appears reachable, but fails bucket RPCs
	// OnLostAccept, if set, makes this node lose the responses to its remote accepts. It is called
	// for each one.
	OnLostAccept atomic.Pointer[func()]
	// Describe, if set, supplies this node's view of the reachable nodes.
	Describe func(kv.NodeID) nodestate.Peer
	// OwnTopology, if set, replaces the cluster's topology in the node's replica and coordinators.
	OwnTopology atomic.Pointer[topology.Topology]

	cluster *Cluster
}

// KnownTopology returns the topology that the node's replica and coordinators use.
func (n *Node) KnownTopology() *topology.Topology {
	return cmp.Or(n.OwnTopology.Load(), n.cluster.Topology.Load())
}

// View returns the view of KnownTopology.
func (n *Node) View() *topology.View { return &n.KnownTopology().View }

// NewCoordinator returns a coordinator of strong keys on this node. It fills in the unset fields of cfg that every
// coordinator needs, except Remote.
func (n *Node) NewCoordinator(cfg coordinator.Config) *coordinator.Coordinator {
	cfg.Self = n.ID
	cfg.Topology = n.View
	if cfg.Local == nil {
		cfg.Local = n.Local
	}
	if cfg.Now == nil {
		cfg.Now = n.cluster.Now.Load
	}
	cfg.MaxValue = cmp.Or(cfg.MaxValue, maxValue)
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Second)
	return NewCoordinator(cfg)
}

const maxValue = 1 << 20

// SwappableEngine lets a test wrap a store that is already open, while no other goroutine uses it.
type SwappableEngine struct{ store.Engine }

// New returns a cluster of size nodes, each a replica of every bucket. The optional wrap function
// sets WrapEngine.
func New(t testing.TB, size, buckets int, wrap ...func(store.Engine) store.Engine) *Cluster {
	t.Helper()
	c := newCluster(topologytest.New(topologytest.Shape{Buckets: buckets, N: size}))
	if len(wrap) > 0 {
		c.WrapEngine = wrap[0]
	}
	for i := range size {
		c.addNode(t, kv.NodeID(i+1), buckets)
	}
	return c
}

// NewReplicas returns a cluster with a node for each engine, from node 1 on. The nodes have only their replicas.
func NewReplicas[E store.Engine](top *topology.Topology, engines []E) *Cluster {
	c := newCluster(top)
	for i, e := range engines {
		c.Nodes = append(c.Nodes, c.newNode(kv.NodeID(i+1), e))
	}
	return c
}

func newCluster(top *topology.Topology) *Cluster {
	c := &Cluster{}
	c.Now.Store(1_000_000)
	c.Topology.Store(top)
	return c
}

func (c *Cluster) newNode(id kv.NodeID, e store.Engine) *Node {
	n := &Node{ID: id, Engine: e, cluster: c}
	n.Local = replica.New(e, id, n.View)
	return n
}

func openMemory(t testing.TB, buckets int) store.Engine {
	t.Helper()
	e, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return e
}

// SetTopology seals a topology and installs it on all nodes.
func (c *Cluster) SetTopology(t testing.TB, top topology.Topology) {
	t.Helper()
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	c.Topology.Store(&top)
	for _, n := range c.Nodes {
		n.OwnTopology.Store(nil)
	}
}

// maxNodes exceeds the size of every test's cluster.
const maxNodes = 12

func (c *Cluster) newPeerSource(n *Node) nodestate.Source {
	return peertest.Peers(maxNodes, func(id kv.NodeID) nodestate.Peer {
		switch {
		case id != n.ID && (int(id) > len(c.Nodes) || c.Nodes[id-1].Unreachable.Load()):
			return nodestate.Peer{State: nodestate.Down}
		case n.Describe != nil:
			return n.Describe(id)
		}
		return nodestate.Peer{}
	})
}

// addNode appends a node with in-memory stores to c.Nodes and c.Migrators. Its RPCs are direct
// calls to c.Nodes[to-1]. Restart passes an existing id and moves the new node into place.
func (c *Cluster) addNode(t testing.TB, id kv.NodeID, buckets int) {
	t.Helper()
	e := openMemory(t, buckets)
	if c.WrapEngine != nil {
		e = c.WrapEngine(e)
	}
	n := c.newNode(id, e)
	view := c.newPeerSource(n)
	n.Coordinator = n.NewCoordinator(coordinator.Config{
		Remote: func(to kv.NodeID) coordinator.Replica { return link{n, c.Nodes[to-1]} },
		Peers:  view,
	})
	n.HintEngine = &SwappableEngine{openMemory(t, buckets)}
	n.Eventual = eventual.New(eventual.Config{
		Self: id, Local: n.Local, Topology: n.View, Now: c.Now.Load, MaxValue: maxValue, Timeout: time.Second,
		OpenHintStore: func() (store.Engine, error) { return n.HintEngine, nil }, MaxHintBytes: 1 << 20,
		OnNewerTopology: func(kv.NodeID) {}, ReserveBallot: n.Coordinator.ReserveBallot,
		Remote: func(to kv.NodeID) eventual.Peer { return link{n, c.Nodes[to-1]} },
		Peers:  view,
	})
	if !n.Eventual.OpenHints() {
		t.Fatal("failed to open the hint store")
	}
	comparePairDigest := func(_ context.Context, to kv.NodeID, digest uint64) (bool, error) {
		if n.Unreachable.Load() || c.Nodes[to-1].Unreachable.Load() || c.Nodes[to-1].DropsBucketRPCs.Load() {
			return false, errUnreachable
		}
		c.Requests.Add(1)
		return c.Nodes[to-1].HandlePairDigest(id, digest), nil
	}
	// The Lister and the Migrator share the Repairer's client, so c.Requests counts their RPCs too.
	n.Repairer = &repair.Repairer{Now: func() int64 { return time.Now().UnixMilli() }, OnBucketEqual: n.Eventual.OnBucketEqual, Timestamp: n.Eventual.Timestamp, ComparePairDigest: comparePairDigest, Client: &bucketrpc.Client{
		Self: id, Topology: c.Topology.Load, Replica: n.Local,
		EnsureReplicated: func(keys [][]byte) error {
			return router.EnsureReplicated(c.View(), n.Coordinator, n.Eventual, keys)
		},
		Log:       slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
		Peers:     view,
		RoundTrip: func(to kv.NodeID) time.Duration { return c.roundTrip(id, to) },
		Send: func(_ context.Context, to kv.NodeID, request []byte) ([]byte, error) {
			if oneWay := c.roundTrip(id, to) / 2; oneWay > 0 {
				time.Sleep(oneWay)
				defer time.Sleep(oneWay)
			}
			if n.Unreachable.Load() || c.Nodes[to-1].Unreachable.Load() || c.Nodes[to-1].DropsBucketRPCs.Load() {
				return nil, errUnreachable
			}
			c.Requests.Add(1)
			c.Bytes.Add(int64(len(request)))
			response, err := c.Dispatch(to, slices.Clone(request))
			c.Bytes.Add(int64(len(response)))
			return response, err
		},
	}}
	n.Indexes = indexes.Open(indexes.Config{
		Engine: n.Engine, Topology: c.Topology.Load, StateFile: &memFile{}, WaitForThrottle: n.WaitForThrottle, CanPurge: n.CanPurge, Log: n.Log,
	})
	n.Lister = listing.New(listing.Config{Client: n.Client, Now: c.Now.Load, RunBatch: c.runBatch, Indexes: n.Indexes})
	c.Nodes = append(c.Nodes, n)
	c.Migrators = append(c.Migrators, &transfer.Migrator{Client: n.Client, Buckets: n.Local, Hints: n.Eventual})
}

func (c *Cluster) roundTrip(from, to kv.NodeID) time.Duration {
	if c.RoundTrip == nil || from == to {
		return 0
	}
	return c.RoundTrip(from, to)
}

// Fill stores keys with values of the given size on the given nodes, as chosen records.
func (c *Cluster) Fill(t testing.TB, nodes []*Node, keys, size int) {
	t.Helper()
	value := strings.Repeat("v", size)
	for i := range keys {
		for _, n := range nodes {
			c.Accept(t, n, fmt.Sprint("key", i), value, kv.MakeBallot(1, 1))
		}
	}
	c.RebuildTrees(t)
}

// Restart replaces node i with a new node that uses the same engine.
func (c *Cluster) Restart(t testing.TB, i int) {
	t.Helper()
	wrap, e, last := c.WrapEngine, c.Nodes[i].Engine, len(c.Nodes)
	c.WrapEngine = func(store.Engine) store.Engine { return e }
	c.addNode(t, c.Nodes[i].ID, c.Topology.Load().Buckets)
	c.WrapEngine = wrap
	c.Nodes[i], c.Migrators[i] = c.Nodes[last], c.Migrators[last]
	c.Nodes, c.Migrators = c.Nodes[:last], c.Migrators[:last]
}

// memFile is an in-memory state file.
type memFile struct{ data []byte }

// Load implements indexes.File.
func (f *memFile) Load() ([]byte, error) {
	if f.data == nil {
		return nil, fs.ErrNotExist
	}
	return f.data, nil
}

// Save implements indexes.File.
func (f *memFile) Save(b []byte) error {
	f.data = b
	return nil
}

// Dispatch passes a bucket RPC to a node's handler.
func (c *Cluster) Dispatch(to kv.NodeID, request []byte) ([]byte, error) {
	mux := bucketrpc.Mux{}
	c.Nodes[to-1].RegisterHandlers(mux)
	c.Migrators[to-1].RegisterHandlers(mux)
	c.Nodes[to-1].Lister.RegisterHandlers(mux)
	return mux.Dispatch(request)
}

// runBatch runs each operation on the first reachable replica of its key, as a router does.
func (c *Cluster) runBatch(b *kv.Batch) {
	top := c.Topology.Load()
	for len(b.Results) < len(b.Ops) {
		op := b.Ops[len(b.Results)]
		single := kv.Batch{Ops: []kv.Op{op}}
		for _, id := range top.Route(top.Space().Bucket(top.Space().Hash(op.Key))).Members {
			if n := c.Nodes[id-1]; !n.Unreachable.Load() {
				(&router.Dispatcher{Topology: c.View, Strong: n.Coordinator, Eventual: n.Eventual}).Dispatch(&single)
				break
			}
		}
		if len(single.Results) == 0 {
			single.Results = []kv.Result{{Status: kv.Failed, Err: errUnreachable}}
		}
		b.Results = append(b.Results, single.Results[0])
	}
}

var errUnreachable = errors.New("node is unreachable")

// link connects a coordinator to another node's replica and injects failures.
type link struct{ from, to *Node }

func (l link) callReplica(c *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	if l.from.Unreachable.Load() || l.to.Unreachable.Load() || l.to.DropsReplicaCalls.Load() {
		c.Status, c.Err = replica.Failed, errUnreachable
		return true
	}
	return do(l.to.Local, c)
}

// Merge and Fetch implement eventual.Peer.
func (l link) Merge(c *replica.Call) bool { return l.callReplicaOrHints(c, (*replica.Local).Merge) }
func (l link) Fetch(c *replica.Call) bool { return l.callReplicaOrHints(c, (*replica.Local).Fetch) }

func (l link) callReplicaOrHints(c *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	s := replica.Server{Replica: l.to.Local, Hints: l.to.Eventual.Hints}
	return l.callReplica(c, func(_ *replica.Local, c *replica.Call) bool { return do(s.ReplicaOrHints(c.Bucket), c) })
}

func (l link) Read(c *replica.Call) bool    { return l.callReplica(c, (*replica.Local).Read) }
func (l link) Prepare(c *replica.Call) bool { return l.callReplica(c, (*replica.Local).Prepare) }
func (l link) Accept(c *replica.Call) bool {
	done := l.callReplica(c, (*replica.Local).Accept)
	if lost := l.from.OnLostAccept.Load(); lost != nil {
		c.Status, c.Err = replica.Unknown, errUnreachable
		(*lost)()
	}
	return done
}

// RebuildTrees rebuilds every Merkle tree that needs it, on all nodes.
func (c *Cluster) RebuildTrees(t testing.TB) {
	t.Helper()
	for _, n := range c.Nodes {
		for b := range c.Topology.Load().Buckets {
			if n.Local.Trees.NeedsRebuild(kv.Bucket(b)) {
				if err := n.Local.Trees.RebuildTree(t.Context(), kv.Bucket(b)); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// NewCall returns a replica call for a key in its bucket's current epoch.
func (c *Cluster) NewCall(key string) *replica.Call {
	top := c.Topology.Load()
	hash := top.Space().Hash([]byte(key))
	b := top.Space().Bucket(hash)
	return &replica.Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte(key)}
}

// Accept makes one replica accept a value, or a tombstone if value is empty.
func (c *Cluster) Accept(t testing.TB, n *Node, key, value string, b kv.Ballot) replica.Status {
	t.Helper()
	call := c.NewCall(key)
	call.Ballot = b
	if value != "" {
		call.Item = kv.Item{Value: []byte(value), CAS: uint64(b)}
	}
	if !n.Local.Accept(call) {
		t.Fatal("Accept did not complete synchronously on a memory store")
	}
	return call.Status
}

// StoredRecord returns a node's local record of a key.
func (c *Cluster) StoredRecord(t testing.TB, n *Node, key string) store.Record {
	t.Helper()
	call := c.NewCall(key)
	f, _, err := n.Local.Get(call.Bucket, call.Hash, call.Key, nil)
	if err != nil {
		t.Fatal(err)
	}
	return f.Record
}

// DifferingBuckets returns the number of buckets whose root digests differ between nodes.
func (c *Cluster) DifferingBuckets() (n int) {
	for b := range kv.Bucket(c.Topology.Load().Buckets) {
		for _, o := range c.Nodes[1:] {
			if o.Local.Trees.TreeInfo(b).Root != c.Nodes[0].Local.Trees.TreeInfo(b).Root {
				n++
				break
			}
		}
	}
	return n
}

// RunOps runs operations on a coordinator and returns their results.
func RunOps(c *coordinator.Coordinator, ops ...kv.Op) []kv.Result {
	b := kv.Batch{Ops: ops}
	b.Run(c.Do)
	return b.Results
}

// StartAttach adds node 4 and starts migrating all the buckets assigned to it.
func (c *Cluster) StartAttach(t *testing.T) {
	t.Helper()
	top, err := c.Topology.Load().Join(topology.Node{ID: 4, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	c.SetTopology(t, top)
	c.addNode(t, 4, top.Buckets)
	if top, err = top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{4}}, nil, 1); err != nil {
		t.Fatal(err)
	}
	c.SetTopology(t, top.AdvanceMigrations(nil, nil, top.Buckets, nil))
}

// RunMigrators runs all migrators for the duration d.
func (c *Cluster) RunMigrators(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for _, m := range c.Migrators {
		wg.Go(func() { m.Run(ctx) })
	}
	time.Sleep(d)
	cancel()
	wg.Wait()
}

// MigratingBuckets returns the buckets that have a joining replica set.
func (c *Cluster) MigratingBuckets() (out []kv.Bucket) {
	top := c.Topology.Load()
	for b := range kv.Bucket(top.Buckets) {
		if top.Route(b).Joining {
			out = append(out, b)
		}
	}
	return out
}

// CheckTransferred checks the buckets that the first three nodes report as transferred: at least
// two members of the joining set must have each record or a later version. It returns the number of
// those nodes that have transferred all migrating buckets.
func (c *Cluster) CheckTransferred(t *testing.T) (finished int) {
	t.Helper()
	top := c.Topology.Load()
	for i, m := range c.Migrators[:3] {
		buckets, _ := m.TransferredBuckets()
		if slices.Equal(buckets, c.MigratingBuckets()) {
			finished++
		}
		for _, b := range buckets {
			for e, err := range c.Nodes[i].Engine.Scan(b) {
				if err != nil {
					t.Fatal(err)
				}
				holders := 0
				for _, seat := range top.ReplicaSets[b].Joining {
					n, _ := top.NodeBySeat(seat)
					f, _, err := c.Nodes[n.ID-1].Local.Get(b, e.Hash, e.Key, nil)
					original := register.State{Accepted: e.Record.Ballot, Epoch: e.Record.Epoch}
					if err == nil && !original.IsNewerThan(f.Record.Epoch, f.Record.Ballot) {
						holders++
					}
				}
				if holders < 2 {
					t.Errorf("node %d has transferred bucket %d, but only %d joining replicas have its version of %q", i+1, b, holders, e.Key)
				}
			}
		}
	}
	return finished
}

// View returns the data path's view of the current topology.
func (c *Cluster) View() *topology.View { return &c.Topology.Load().View }
