package replica

import (
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// newReplicaWithLeftover returns a replica with a strong key that still has a tombstone from when
// it was always-writable.
func newReplicaWithLeftover(t *testing.T) (*Local, store.Engine, func(ballot uint64) *Call) {
	t.Helper()
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	hash := top.Space().Hash([]byte("key"))
	b := top.Space().Bucket(hash)
	record := causal.Record{
		Versions: []causal.Version{{Dot: kv.MakeBallot(500, 1), ValueDot: kv.MakeBallot(400, 1), Epoch: 1, Tombstone: true}},
		Seen:     causal.Context{Intervals: []causal.Interval{{Seat: 1, First: 400, Last: 500}}},
	}
	rec, _ := store.EncodeCausal(&record, nil)
	done := make(store.Result, 1)
	e.Write(&store.Write{Bucket: b, Hash: hash, Key: []byte("key"), Record: rec, Callback: done})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return New(e, 1, func() *topology.View { return &top.View }), e, func(ballot uint64) *Call {
		return &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Done: ignoreDone{}, Ballot: kv.MakeBallot(ballot, 1)}
	}
}

// A leftover record reads as absent, and a promise written over it is kept.
func TestPrepareIgnoresLeftoverRecord(t *testing.T) {
	r, _, call := newReplicaWithLeftover(t)
	read, got := call(0), new(Call)
	r.Read(read)
	if err := readResponse(appendResponse(nil, msgRead, read), msgRead, got); err != nil || got.Found.Record.Ballot != 0 {
		t.Errorf("%+v, %v", got.Found, err)
	}
	if p := call(100_000); !r.Prepare(p) || p.Status != OK {
		t.Errorf("%v %v", p.Status, p.Err)
	}
	late := call(90_000)
	late.Item = kv.Item{Value: []byte("late"), CAS: uint64(late.Ballot)}
	if r.Accept(late); late.Status != Rejected {
		t.Errorf("accepted below what was promised: %v %v", late.Status, late.Err)
	}
}

func TestReplacingLeftoverRecordUpdatesTree(t *testing.T) {
	r, e, call := newReplicaWithLeftover(t)
	c := call(100_000)
	rebuild := func(r *Local) []uint64 {
		t.Helper()
		if err := r.Trees.RebuildTreeToDepth(t.Context(), c.Bucket, 0); err != nil {
			t.Fatal(err)
		}
		digests, ok := r.Trees.AppendDigests(nil, c.Bucket, 0, slices.Values([]uint32{0}))
		if !ok {
			t.Fatal("the tree is not built")
		}
		return digests
	}
	rebuild(r)
	c.Item = kv.Item{Value: []byte("value"), CAS: uint64(c.Ballot)}
	if r.Accept(c); c.Status != OK {
		t.Fatalf("%v %v", c.Status, c.Err)
	}
	incremental, ok := r.Trees.AppendDigests(nil, c.Bucket, 0, slices.Values([]uint32{0}))
	if fresh := rebuild(New(e, 1, r.topology)); !ok || !slices.Equal(incremental, fresh) {
		t.Errorf("got digests %x, want %x as after a rebuild", incremental, fresh)
	}
}
