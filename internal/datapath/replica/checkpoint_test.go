package replica_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store/memory"
)

func openFilled(t *testing.T) *harness {
	t.Helper()
	h := open(t)
	h.setNamespaces(t, "a")
	h.rebuildIfNeeded(t)
	rng := rand.New(rand.NewPCG(3, 4))
	for n := range uint64(500) {
		h.writeRandomly(rng, fmt.Sprint([]string{"a", "ab", "z"}[n%3], n%100), ballot(n+1))
	}
	return h
}

func (h *harness) restart(t *testing.T, checkpoint []byte) {
	t.Helper()
	h.Local = replica.New(h.engine, 1, viewOf(h.top.Load))
	if err := h.Trees.RestoreCheckpoint(checkpoint); err != nil {
		t.Fatal(err)
	}
}

func TestCheckpointAvoidsScans(t *testing.T) {
	h := openFilled(t)
	checkpoint := h.Checkpoint()
	if c := h.accept(t, "a1", "too late", ballot(1000), 0); c.Status != replica.Failed {
		t.Fatalf("a write after the checkpoint has status %v", c.Status)
	}
	h.restart(t, checkpoint)
	h.acceptWait(t, "a1", ballot(1001))
	if n := h.rebuildIfNeeded(t); n > 0 {
		t.Errorf("%d buckets were scanned", n)
	}
	h.checkTrees(t)
	h.checkUsage(t)
}

func TestCheckpointWithOtherNamespacesRestoresOnlyTrees(t *testing.T) {
	h := openFilled(t)
	checkpoint := h.Checkpoint()
	h.setNamespaces(t, "ab")
	h.restart(t, checkpoint)
	h.checkTrees(t)
	if got := h.Trees.NamespaceBytes([]byte("ab")); got.Bytes != 0 {
		t.Errorf("got %+v before a scan", got)
	}
	h.rebuildIfNeeded(t)
	h.checkUsage(t)
}

// A restored tree is usable, and a rejected checkpoint restores nothing.
func FuzzRestoreCheckpoint(f *testing.F) {
	top := topology.New(7, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top.Namespaces = []topology.Namespace{{Prefix: []byte("a"), R: 2, W: 2}}
	if err := top.Seal(); err != nil {
		f.Fatal(err)
	}
	e, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = e.Close() })
	newReplica := func() *replica.Local { return replica.New(e, 1, func() *topology.View { return &top.View }) }
	r := newReplica()
	hash := top.Space().Hash([]byte("a"))
	b := top.Space().Bucket(hash)
	r.Accept(&replica.Call{Epoch: top.Epoch, Bucket: b, Hash: hash, Key: []byte("a"), Ballot: ballot(1), Item: kv.Item{CAS: 1}})
	if err := r.Trees.RebuildTree(f.Context(), b); err != nil {
		f.Fatal(err)
	}
	valid := r.Checkpoint()
	for n := range len(valid) + 1 {
		f.Add(valid[:n])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r := newReplica()
		err := r.Trees.RestoreCheckpoint(data)
		for b := range kv.Bucket(buckets) {
			if err != nil && r.Trees.TreeInfo(b).Built {
				t.Fatalf("bucket %d was restored despite %v", b, err)
			}
			r.Trees.NeedsRebuild(b)
		}
		r.Trees.NamespaceUsage(func(kv.Bucket) bool { return true })
		if err := newReplica().Trees.RestoreCheckpoint(r.Checkpoint()); err != nil {
			t.Fatal(err)
		}
	})
}
