package replica

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

const (
	numBuckets           = 16
	testBucket kv.Bucket = 3 // Holds the keys of a fixture
	baseEpoch  kv.Epoch  = 2 // The epoch in which a fixture starts
)

var testSpace = ring.NewSpace(7, numBuckets)

// baseTopology has three nodes. Node 1 stores all buckets, and the keys that start with "e" are always writable.
var baseTopology = sync.OnceValues(func() (*topology.Topology, error) {
	top := topology.New(7, numBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for top.MaxSeat < 3 {
		top.MaxSeat++
		node := top.Nodes[0]
		node.ID, node.Seat = kv.NodeID(top.MaxSeat), top.MaxSeat
		top.Nodes = append(top.Nodes, node)
	}
	top.Epoch = baseEpoch
	for b := range top.ReplicaSets {
		top.ReplicaSets[b].Epoch = baseEpoch
	}
	top.Namespaces = []topology.Namespace{eventualNamespace("e")}
	return &top, top.Seal()
})

func strongNamespace(prefix string) topology.Namespace {
	return topology.Namespace{Prefix: []byte(prefix), R: 2, W: 2}
}

func eventualNamespace(prefix string) topology.Namespace {
	return topology.Namespace{Prefix: []byte(prefix), R: 1, W: 1}
}

// fixture is the replica of node 1 over a fakeStore. Its methods identify a key by a name; see keyOf.
type fixture struct {
	*Local
	t          *testing.T
	store      *fakeStore
	top        atomic.Pointer[topology.Topology]
	onTopology func()       // If set, runs before the replica loads the topology
	completed  atomic.Int32 // Calls of OnCallDone
}

// newFixture returns an empty replica whose trees are built.
func newFixture(t *testing.T) *fixture {
	t.Helper()
	top, err := baseTopology()
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{t: t, store: newFakeStore()}
	f.top.Store(top)
	f.restart()
	f.Trees.InitTreesIfEmpty()
	return f
}

func (f *fixture) loadView() *topology.View {
	if f.onTopology != nil {
		f.onTopology()
	}
	return &f.top.Load().View
}

// restart replaces the replica, and keeps its store.
func (f *fixture) restart() { f.Local = New(f.store, 1, f.loadView) }

// becomeHintStore replaces the replica with a hint store, and moves testBucket to another node.
func (f *fixture) becomeHintStore(maxBytes int64) *Hints {
	f.setReplicas(2)
	h := NewHints(f.store, 1, f.loadView, maxBytes)
	f.Local = h.Local
	return h
}

func (f *fixture) OnCallDone(*Call) { f.completed.Add(1) }

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// changeTopology applies change to the topology of the next epoch.
func (f *fixture) changeTopology(change func(next *topology.Topology)) {
	f.t.Helper()
	next, err := f.top.Load().SetThrottle(0)
	f.must(err)
	change(&next)
	f.must(next.Seal())
	f.top.Store(&next)
}

// setReplicas gives testBucket new replicas and a new epoch. A node's seat equals its ID.
func (f *fixture) setReplicas(seats ...kv.Seat) {
	f.changeTopology(func(next *topology.Topology) {
		next.ReplicaSets[testBucket] = topology.ReplicaSet{Epoch: next.Epoch, Replicas: seats}
	})
}

// setNamespaces needs a sorted list.
func (f *fixture) setNamespaces(list ...topology.Namespace) {
	f.changeTopology(func(next *topology.Topology) { next.Namespaces = list })
}

func (f *fixture) flush() {
	f.changeTopology(func(next *topology.Topology) { *next = f.top.Load().Flush() })
}

func (f *fixture) flushPrefix(prefix string) {
	f.changeTopology(func(next *topology.Topology) {
		var err error
		*next, err = f.top.Load().FlushKeys(topology.FlushScope{Prefix: []byte(prefix)}, 0)
		f.must(err)
	})
}

func (f *fixture) route() *topology.Route { return f.top.Load().Route(testBucket) }

// keyIn returns a key of bucket b that starts with name.
func keyIn(b kv.Bucket, name string) (key []byte, hash uint64) {
	prefix := append(make([]byte, 0, len(name)+4), name+"#"...)
	for i := int64(0); ; i++ {
		key = strconv.AppendInt(prefix, i, 10)
		if hash = testSpace.Hash(key); testSpace.Bucket(hash) == b {
			return key, hash
		}
	}
}

// keyOf returns the key in testBucket that a name stands for.
func keyOf(name string) (key []byte, hash uint64) { return keyIn(testBucket, name) }

func nameOf(key []byte) string {
	name, _, _ := strings.Cut(string(key), "#")
	return name
}

// call returns a call in the current epoch. Like a reused call, it still has the response of an earlier request.
func (f *fixture) call(name string) *Call {
	c := &Call{Epoch: f.route().Epoch, Bucket: testBucket, Done: f, Status: Unknown, Err: errors.New("stale")}
	c.Key, c.Hash = keyOf(name)
	c.stage.Store(stageDone)
	return c
}

// acceptCall returns an Accept of a value, or of a tombstone if the value is empty.
func (f *fixture) acceptCall(name string, counter uint64, value string) *Call {
	c := f.call(name)
	c.Ballot, c.Item = ballot(counter), strongRecord(counter, value).Item
	return c
}

func (f *fixture) mergeCall(name string, record causal.Record, reason causal.MergeReason) *Call {
	c := f.call(name)
	c.Causal = &CausalArgs{Record: encode(record), Reason: reason}
	return c
}

// expect fails the test unless the call has completed with a status and an error, which may be nil.
func (f *fixture) expect(c *Call, isDone bool, status Status, err error) {
	f.t.Helper()
	isSameText := c.Err != nil && err != nil && strings.Contains(c.Err.Error(), err.Error()) // From another node
	if !isDone || c.Status != status || !errors.Is(c.Err, err) && !isSameText {
		f.t.Fatalf("key %s: got status %d and error %v (completed: %t), want status %d and error %v",
			c.Key, c.Status, c.Err, isDone, status, err)
	}
}

func (f *fixture) accept(name string, counter uint64, value string) {
	f.t.Helper()
	c := f.acceptCall(name, counter, value)
	f.expect(c, f.Accept(c), OK, nil)
}

func (f *fixture) merge(name string, record causal.Record) {
	f.t.Helper()
	c := f.mergeCall(name, record, causal.MergeWrite)
	f.expect(c, f.Merge(c), OK, nil)
}

// connect returns a client of server.
func connect(server *Server) *Remote {
	return (&Remotes{Network: peertest.New(peertest.Node{Serve: server.Serve}, 1)}).Get(1)
}

func ballot(counter uint64) kv.Ballot { return kv.MakeBallot(counter, 1) }

// strongRecord returns an item of baseEpoch, or a tombstone if the value is empty.
func strongRecord(counter uint64, value string) store.Record {
	rec := store.Record{Ballot: ballot(counter), Promise: ballot(counter), Epoch: baseEpoch, Tombstone: value == ""}
	if value != "" {
		rec.Item = kv.Item{Value: []byte(value), CAS: uint64(rec.Ballot)}
	}
	return rec
}

func promiseRecord(counter uint64) store.Record { return store.Record{Promise: ballot(counter)} }

// causalWrite is strongRecord for an always-writable key. The write replaces the earlier ones of its seat.
func causalWrite(seat kv.Seat, counter uint64, value string) causal.Record {
	dot := kv.MakeBallot(counter, seat)
	v := causal.Version{Dot: dot, ValueDot: dot, Epoch: baseEpoch, Tombstone: value == ""}
	if value != "" {
		v.Item = kv.Item{Value: []byte(value), CAS: uint64(dot)}
	}
	seen := causal.Context{Intervals: []causal.Interval{{Seat: seat, First: 1, Last: counter}}}
	return causal.Record{Versions: []causal.Version{v}, Seen: seen}
}

// causalTouch returns the record after seat 1 has touched the value that it wrote at counter 5.
func causalTouch(counter uint64, value string) causal.Record {
	record := causalWrite(1, 5, value)
	record.Versions[0].Dot, record.Versions[0].Item.Expiry = ballot(counter), 1<<40
	record.Seen.Intervals[0].Last = counter
	return record
}

func encode(record causal.Record) store.Record {
	rec, _ := store.EncodeCausal(&record, nil)
	return rec
}

func entryOf(name string, rec store.Record) store.Entry {
	key, hash := keyOf(name)
	return store.Entry{Hash: hash, Key: key, Record: rec}
}

// put stores a record for a new key without the replica's knowledge.
func (f *fixture) put(name string, rec store.Record) *fakeRecord {
	r := &fakeRecord{Entry: entryOf(name, rec), bucket: testBucket}
	f.store.records[string(r.Key)] = r
	return r
}

// seed stores a record for a new key, and adds it to the tree. It does nothing for the zero record.
func (f *fixture) seed(name string, rec store.Record) {
	if rec.Kind() == store.KindNone {
		return
	}
	r := f.put(name, rec)
	f.Trees.syncUsage()
	f.Trees.buckets[testBucket].applyWrite(r.Hash, r.Key, &noRecord, &rec, len(rec.Item.Value))
}

// record returns a key's record in the store, or an empty one.
func (f *fixture) record(name string) *fakeRecord {
	key, _ := keyOf(name)
	if r := f.store.records[string(key)]; r != nil {
		return r
	}
	return new(fakeRecord)
}

// describe returns "value@counter", followed by a promise that exceeds the ballot.
func describe(rec *store.Record) string {
	text := fmt.Sprintf("%s@%d", rec.Item.Value, rec.Ballot.Counter())
	if len(rec.CausalMeta) == 0 && rec.Promise > rec.Ballot {
		text += fmt.Sprintf(", promise %d", rec.Promise.Counter())
	}
	return text
}

// expectStored compares a key's record with a result of describe.
func (f *fixture) expectStored(name, want string) {
	f.t.Helper()
	if got := describe(&f.record(name).Record); got != want {
		f.t.Errorf("key %s: the store has %q, want %q", name, got, want)
	}
}

func (f *fixture) checkRecord(name string) {
	key, hash := keyOf(name)
	f.CheckRecord(testBucket, hash, key)
}

// seedCorrupt stores a corrupt record, and lets the replica detect it.
func (f *fixture) seedCorrupt(name string) {
	f.seed(name, strongRecord(5, "lost"))
	f.record(name).damage = corruptRecord
	f.checkRecord(name)
}

func (f *fixture) expectMarked(want ...string) {
	f.t.Helper()
	var got []string
	for _, k := range f.Corrupt.Keys() {
		got = append(got, nameOf([]byte(k.Key)))
	}
	if !slices.Equal(got, want) || f.Corrupt.Count() != int64(len(want)) {
		f.t.Errorf("%d keys are marked as corrupt: got %q, want %q", f.Corrupt.Count(), got, want)
	}
}

// tombstoneOf returns the request that purges a key's current record.
func (f *fixture) tombstoneOf(name string) []sweep.Tombstone {
	rec := &f.record(name).Record
	g := sweep.Tombstone{Ballot: rec.Ballot, Epoch: rec.Epoch}
	g.Key, g.Hash = keyOf(name)
	if len(rec.CausalMeta) > 0 {
		g.Digest = rec.Promise
	}
	return []sweep.Tombstone{g}
}

func (f *fixture) purge(name string) {
	f.t.Helper()
	if n, _, err := f.PurgeRecords(testBucket, f.tombstoneOf(name)); n != 1 || err != nil {
		f.t.Errorf("key %s: purged %d records: %v", name, n, err)
	}
}

// isSweepDue reports whether a sweeper would look for due records. It needs a synctest bubble.
func (f *fixture) isSweepDue() bool {
	before := f.store.calls["ScanDue"]
	s := sweep.Sweeper{Replica: f.Local, Schedule: f.Sweeps, Now: func() int64 { return 1 << 41 }}
	s.Reclaim(func() bool { return true })
	return f.store.calls["ScanDue"] > before
}

func (f *fixture) rebuild() {
	f.t.Helper()
	f.must(f.Trees.RebuildTree(f.t.Context(), testBucket))
}

// check verifies the state that every operation must leave behind.
func (f *fixture) check() {
	f.t.Helper()
	for _, r := range f.store.records {
		l := &f.locks[r.Hash%NumKeyLocks]
		if !l.TryLock() {
			f.t.Fatalf("key %s is still locked", r.Key)
		}
		l.Unlock()
	}
	if _, started, _ := f.PurgeRecords(testBucket, nil); !started || f.store.openSnapshots != 0 {
		f.t.Errorf("purges can start: %t; open snapshots: %d", started, f.store.openSnapshots)
	}
	f.checkSummary(testBucket)
}

// checkSummary verifies a bucket's tree if it is built, and its usage if it is counted.
func (f *fixture) checkSummary(b kv.Bucket) {
	f.t.Helper()
	info, want := f.Trees.TreeInfo(b), merkle.New(4, merkle.MinDepth)
	for _, r := range f.store.records {
		if r.bucket != b || info.SkippedCorrupt && r.damage != intact {
			continue
		}
		version := r.Record.Ballot
		if decoded, _ := store.DecodeCausal(&r.Record); len(decoded.Versions) > 0 {
			version = kv.Ballot(decoded.Digest())
		}
		want.Update(r.Hash, 0, version)
	}
	if info.Built && (info.Root != want.Root() || info.Records != want.Records()) {
		f.t.Fatalf("bucket %d: got the tree %+v, want %d records and root %d", b, info, want.Records(), want.Root())
	}
	if !info.SkippedCorrupt {
		f.checkUsage(func(other kv.Bucket) bool { return other == b })
	}
}

// startAndYield runs a function on another goroutine, and lets it run until it has ended or is likely to be blocked.
// A test cannot observe that a goroutine waits for a mutex.
func startAndYield(running *sync.WaitGroup, run func()) {
	var hasEnded atomic.Bool
	running.Go(func() {
		run()
		hasEnded.Store(true)
	})
	for i := 0; i < 1000 && !hasEnded.Load(); i++ {
		runtime.Gosched()
	}
}
