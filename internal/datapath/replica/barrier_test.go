package replica_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

func TestRepeatedAcceptSchedulesNoScan(t *testing.T) {
	h := open(t)
	flushed := h.top.Load().Flush()
	if err := flushed.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&flushed)
	s := h.sweeper(0, true, nil)
	if err := s.Sweep(t.Context(), h.accept(t, "k", "v", ballot(5), 0).Bucket); err != nil {
		t.Fatal(err)
	}
	before := s.Backlog().Scans
	if c := h.accept(t, "k", "v", ballot(5), 0); c.Status != replica.OK || s.Backlog().Scans != before {
		t.Errorf("status %d, and %d more scans", c.Status, s.Backlog().Scans-before)
	}
}

// hungEngine reports every record as unsynced, and completes no barrier.
type hungEngine struct{ store.Engine }

func (e hungEngine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	found, err := e.Engine.Head(b, hash, key)
	found.Unsynced = true
	return found, err
}

func (hungEngine) Barrier(*store.Write) {}

func TestReadOfVersionWaitsForFsync(t *testing.T) {
	h := openOver(t, hungEngine{memoryEngine(t)})
	version := h.call("k")
	version.NoValue = true
	if h.Read(version) {
		t.Error("a read returned a version that is not durable")
	}
}
