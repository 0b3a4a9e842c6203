package transfer_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
	"unkai/internal/test/nodetest"
)

// scriptedCluster is a cluster of four nodes whose replica sets and faults a test sets directly. Each node's seat
// equals its ID. All nodes start as replicas of all buckets.
type scriptedCluster struct {
	*growingCluster
	faults
	sender *transfer.Migrator // That of node 1
}

func withScriptedCluster(t *testing.T, buckets int, test func(*testing.T, *scriptedCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c, last := new(scriptedCluster), kv.NodeID(0)
		c.arm(call{})
		c.growingCluster = &growingCluster{nodetest.New(t, 4, buckets, func(e store.Engine) store.Engine {
			last++
			return &faultyEngine{Engine: e, faults: &c.faults, id: last}
		})}
		for _, n := range c.Nodes {
			n.Log = slog.New(slog.DiscardHandler)
		}
		c.sender = c.Migrators[0]
		test(t, c)
	})
}

type seats = []kv.Seat

// lostSeat and the seat after it belong to no node.
const lostSeat kv.Seat = 8

// change installs the next topology, after edit has changed it.
func (c *scriptedCluster) change(t *testing.T, edit func(*topology.Topology)) {
	top := *c.Topology.Load()
	top.Epoch++
	top.MaxSeat = lostSeat + 1
	top.ReplicaSets = slices.Clone(top.ReplicaSets)
	edit(&top)
	c.SetTopology(t, top)
}

// place gives a bucket new replica sets in a new epoch.
func (c *scriptedCluster) place(t *testing.T, b kv.Bucket, replicas, joining seats) {
	c.change(t, func(top *topology.Topology) {
		top.ReplicaSets[b] = topology.ReplicaSet{Epoch: top.Epoch, Replicas: replicas, Joining: joining}
	})
}

// migrate starts a migration of bucket 0 in which node 4 replaces node 3.
func (c *scriptedCluster) migrate(t *testing.T) { c.place(t, 0, seats{1, 2, 3}, seats{1, 2, 4}) }

func (c *scriptedCluster) pause(t *testing.T) {
	c.change(t, func(top *topology.Topology) { top.Job = &topology.Job{Paused: true} })
}

// transferred reports whether a migrator has transferred a bucket, and returns the size that it reports.
func transferred(m *transfer.Migrator, b kv.Bucket) (size int64, ok bool) {
	buckets, sizes := m.TransferredBuckets()
	if i := slices.Index(buckets, b); i >= 0 {
		return sizes[i], true
	}
	return 0, false
}

// keyAt returns a key of a bucket that starts with prefix and is below a tree node.
func (c *scriptedCluster) keyAt(prefix string, b kv.Bucket, level, node int) string {
	space := c.View().Space()
	bucketBits := uint(bits.TrailingZeros(uint(c.View().Buckets)))
	for i, key := int64(0), []byte(prefix); ; i++ {
		key = strconv.AppendInt(key[:len(prefix)], i, 10)
		if hash := space.Hash(key); space.Bucket(hash) == b && int(merkle.NodeIndex(hash, bucketBits, level)) == node {
			return string(key)
		}
	}
}

// keyInLeaf returns a key below one leaf of the smallest tree of bucket 0.
func (c *scriptedCluster) keyInLeaf(leaf int) string { return c.keyAt("key", 0, merkle.MinDepth, leaf) }

// store makes the given nodes accept a value.
func (c *scriptedCluster) store(t *testing.T, key, value string, b kv.Ballot, ids ...kv.NodeID) {
	t.Helper()
	for _, id := range ids {
		if s := c.Accept(t, c.Nodes[id-1], key, value, b); s != replica.OK {
			t.Errorf("node %v did not accept %q: status %d", id, key, s)
		}
	}
}

// has reports whether a node stores the given version of a key. It bypasses the faults.
func (c *scriptedCluster) has(id kv.NodeID, key string, b kv.Ballot) bool {
	call := c.NewCall(key)
	found, err := c.engine(id).Engine.Head(call.Bucket, call.Hash, call.Key)
	return err == nil && found.Record.Ballot == b
}

func (c *scriptedCluster) engine(id kv.NodeID) *faultyEngine {
	return c.Nodes[id-1].Engine.(*faultyEngine)
}

// corruptAndRebuild gives node 1 a corrupt record of a key, or none if key is empty, and rebuilds its tree of bucket 0.
func (c *scriptedCluster) corruptAndRebuild(t *testing.T, key string) {
	if key != "" {
		c.store(t, key, "v", 20, 1)
	}
	c.engine(1).corruptKey = key
	if err := c.Nodes[0].Local.Trees.RebuildTree(t.Context(), 0); err != nil {
		t.Error(err)
	}
}

// makeAlwaysWritable makes the keys that start with "cart" always writable.
func (c *scriptedCluster) makeAlwaysWritable(t *testing.T) {
	t.Helper()
	c.Now.Store(time.Now().AddDate(30, 0, 0).UnixMilli())
	top, err := c.Topology.Load().UpdateNamespace([]byte("cart"), topology.NamespaceUpdate{R: 1, W: 1}, c.Now.Load())
	var counts []topology.KeyCount
	for _, n := range top.Nodes {
		counts = append(counts, topology.KeyCount{Node: n.ID, Epoch: top.Epoch})
	}
	if err == nil {
		top, err = top.CommitModeChange(counts)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.SetTopology(t, top)
}

// setOnFirstNode writes an always-writable key while node 1 reaches no other node, and returns the record.
func (c *scriptedCluster) setOnFirstNode(t *testing.T, key, value string) store.Entry {
	t.Helper()
	for _, n := range c.Nodes[1:] {
		n.Unreachable.Store(true)
		defer n.Unreachable.Store(false)
	}
	b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte(key), Value: []byte(value)}}}
	if c.Nodes[0].Eventual.Do(&b); b.Results[0].Status != kv.OK {
		t.Fatalf("set %s: %+v", key, b.Results[0])
	}
	return store.Entry{Hash: c.NewCall(key).Hash, Key: []byte(key), Record: c.StoredRecord(t, c.Nodes[0], key)}
}

// exchange is a completed bucket RPC.
type exchange struct {
	to                kv.NodeID
	kind              bucketrpc.Kind
	request, response []byte
	err               error
}

// intercept calls f after each bucket RPC of a migrator. f may change the result.
func intercept(m *transfer.Migrator, f func(*exchange)) {
	send := m.Send
	m.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
		x := exchange{to: to, kind: bucketrpc.Kind(request[0]), request: request}
		x.response, x.err = send(ctx, to, request)
		f(&x)
		return x.response, x.err
	}
}

var errInjected = errors.New("injected failure")

// faults counts calls by operation and node, and selects one of them to fail.
type faults struct {
	mu     sync.Mutex
	counts map[call]int // By call without nth
	target call
}

// call identifies the nth call of an operation on a node.
type call struct {
	op   string
	node kv.NodeID
	nth  int
}

func (c call) String() string { return fmt.Sprintf("%s %d on node %d", c.op, c.nth, uint64(c.node)) }

// arm restarts the counts and selects the call that fails. The zero call selects none.
func (f *faults) arm(target call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.counts, f.target = map[call]int{}, target
}

// hit counts a call, and returns errInjected if it must fail.
func (f *faults) hit(op string, node kv.NodeID) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := call{op: op, node: node}
	if f.counts[key]++; f.target == (call{op, node, f.counts[key]}) {
		return errInjected
	}
	return nil
}

// calls returns the calls since arm.
func (f *faults) calls() (all []call) {
	byName := func(a, b call) int { return strings.Compare(a.String(), b.String()) }
	for _, key := range slices.SortedFunc(maps.Keys(f.counts), byName) {
		for i := range f.counts[key] {
			all = append(all, call{key.op, key.node, i + 1})
		}
	}
	return all
}

// faultyEngine fails the call that its faults select. It also reports some keys as corrupt.
type faultyEngine struct {
	store.Engine
	faults     *faults
	id         kv.NodeID
	corruptKey string // Or several, separated by spaces
	hidesKey   bool   // The corruption includes the key
}

func (e *faultyEngine) isCorrupt(key []byte) bool {
	return slices.Contains(strings.Fields(e.corruptKey), string(key))
}

func (e *faultyEngine) Stats() store.Stats {
	s := e.Engine.Stats()
	if e.corruptKey != "" {
		s.Corrupt++
	}
	return s
}

func (e *faultyEngine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	if e.isCorrupt(key) {
		return store.ReadResult{}, store.ErrCorrupt
	}
	return e.Engine.Head(b, hash, key)
}

func (e *faultyEngine) Get(
	b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime,
) (store.ReadResult, []byte, error) {
	if e.isCorrupt(key) {
		return store.ReadResult{}, dst, store.ErrCorrupt
	}
	if err := e.faults.hit("Get", e.id); err != nil {
		return store.ReadResult{}, dst, err
	}
	return e.Engine.Get(b, hash, key, dst, a)
}

// hasFailed completes a write if it must fail.
func (e *faultyEngine) hasFailed(op string, w *store.Write) bool {
	if w.Err = e.faults.hit(op, e.id); w.Err == nil {
		return false
	}
	w.Callback.WriteDone(w)
	return true
}

func (e *faultyEngine) Write(w *store.Write) {
	if !e.hasFailed("Write", w) {
		e.Engine.Write(w)
	}
}

func (e *faultyEngine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	done := w.Callback
	w.Callback = callback(func(w *store.Write) {
		w.Err = cmp.Or(w.Err, e.faults.hit("WriteNew", e.id)) // The records are applied, but may not be durable
		done.WriteDone(w)
	})
	return e.Engine.WriteNew(b, entries, skipped, w)
}

type callback func(*store.Write)

func (f callback) WriteDone(w *store.Write) { f(w) }

func (e *faultyEngine) Barrier(w *store.Write) {
	if !w.ForceSync || !e.hasFailed("Sync", w) {
		e.Engine.Barrier(w)
	}
}

func (e *faultyEngine) RaiseMinBallot(b kv.Bucket, at kv.Ballot) error {
	if err := e.faults.hit("RaiseMinBallot", e.id); err != nil {
		return err
	}
	return e.Engine.RaiseMinBallot(b, at)
}

func (e *faultyEngine) DropBucket(b kv.Bucket) error {
	if err := e.faults.hit("DropBucket", e.id); err != nil {
		return err
	}
	return e.Engine.DropBucket(b)
}

func (e *faultyEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return e.ScanRanges(b, []store.HashRange{{Last: math.MaxUint64}})
}

func (e *faultyEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	if err := e.faults.hit("Scan", e.id); err != nil {
		return func(yield func(store.Entry, error) bool) { yield(store.Entry{}, err) }
	}
	return e.corrupt(e.Engine.ScanRanges(b, ranges))
}

func (e *faultyEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	if err := e.faults.hit("Snapshot", e.id); err != nil {
		return nil, err
	}
	s, err := e.Engine.Snapshot(b)
	return faultySnapshot{s, e}, err
}

type faultySnapshot struct {
	store.Snapshot
	engine *faultyEngine
}

func (s faultySnapshot) All() iter.Seq2[store.Entry, error] {
	return s.engine.corrupt(s.Snapshot.All())
}

func (e *faultyEngine) corrupt(all iter.Seq2[store.Entry, error]) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for entry, err := range all {
			if e.isCorrupt(entry.Key) {
				entry.Record, err = store.Record{}, store.ErrCorrupt
				if e.hidesKey {
					entry.Key = nil
				}
			}
			if !yield(entry, err) {
				return
			}
		}
	}
}

// persistentFailure runs a pass, and returns the failure that it has recorded for a task on bucket 0, or nil.
func persistentFailure(ctx context.Context, m *transfer.Migrator, task retries.Task) error {
	m.Retries = new(retries.Tracker)
	m.Retries.Record(task, 0, errors.New("earlier failure")) // Makes the next one persistent
	time.Sleep(retries.PersistsAfter)
	m.Pass(ctx)
	if failures := m.Retries.ListPersistent(); len(failures) > 0 {
		return failures[0].Err
	}
	return nil
}
