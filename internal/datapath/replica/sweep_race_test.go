package replica

import (
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// A pass that began before a mode change keeps the records that are written in the new mode.
func TestSweepKeepsWriteAfterModeChange(t *testing.T) {
	e := newEmptyEngine(t)
	top := new(topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}))
	apply := func(next topology.Topology, err error) {
		t.Helper()
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		top = &next
	}
	apply(*top, nil)
	apply(top.RaiseFeatureLevel(topology.MaxFeatureLevel))
	apply(top.SetNamespace([]byte("cart:"), 1, 1, 1))
	r, key := New(e, 1, func() *topology.Topology { return top }), []byte("cart:1")
	hash := top.Space().Hash(key)
	b := top.Space().Bucket(hash)
	pass := (&Sweeper{Replica: r, Now: func() int64 { return 1 }}).beginPass(b)

	apply(top.CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: top.Epoch}}))
	c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: key, Done: ignoreDone{}}
	c.Causal = &CausalArgs{Mutate: func(stored causal.Record) (causal.Record, bool) {
		env := causal.Env{Now: 1, MaxValueLen: 1 << 20, Epoch: c.Epoch, Dot: unkai.MakeBallot(100, 1)}
		out, _ := env.Apply(stored, &unkai.Op{Kind: unkai.Set, Key: key, Value: []byte("value")}, nil)
		return out.Record, true
	}}
	if !r.Update(c) || c.Status != OK {
		t.Fatalf("write: %v, %v", c.Status, c.Err)
	}

	if err := pass.finishPass(pass.sweepRecords(t.Context())); err != nil {
		t.Fatal(err)
	}
	if got := e.Stats().Items; got != 1 {
		t.Errorf("got %d items after the sweep, want 1", got)
	}
}

// The disk engine adds index entries only when it commits. A sweep before the commit finds nothing
// and clears the schedule, so the install must schedule the bucket again.
func TestBulkInstallSchedulesSweepAfterCommit(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	r, key := New(newEmptyEngine(t), 1, func() *topology.Topology { return &top }), []byte("key")
	hash := top.Space().Hash(key)
	b, ballot := top.Space().Bucket(hash), unkai.MakeBallot(100, 1)
	install := r.InstallAll(b, top.Epoch, []store.Entry{{Hash: hash, Key: key, Record: store.Record{
		Ballot: ballot, Promise: ballot, Epoch: top.Epoch, Item: unkai.Item{Value: []byte("value"), CAS: uint64(ballot), Expiry: 1000},
	}}})
	sched := &r.sweeps.buckets[b]
	sched.expireDue.Store(store.NeverDue)
	if installed, _, err := install.Wait(); installed != 1 || err != nil {
		t.Fatalf("installed %d records: %v", installed, err)
	}
	if !isDue(sched.expireDue.Load(), 1000) {
		t.Error("the bucket is not due when its item expires")
	}
}
