package replica

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

func newEmptyEngine(t *testing.T) *memory.Engine {
	t.Helper()
	e, err := memory.Open(memory.Config{Buckets: 16})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return e
}

func TestSweepRetriesPurgeAfterBulkInstall(t *testing.T) { synctest.Test(t, testPurgeAfterBulkInstall) }

func testPurgeAfterBulkInstall(t *testing.T) {
	e := newEmptyEngine(t)
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	r := New(e, 1, func() *topology.View { return &top.View })
	hash := top.Space().Hash([]byte("key"))
	b := top.Space().Bucket(hash)
	if c := (&Call{Epoch: top.Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Ballot: 1 << 32}); !r.Accept(c) || c.Status != OK {
		t.Fatalf("%+v", c)
	}
	s := &sweep.Sweeper{
		Replica: r, Schedule: r.Sweeps, Now: func() int64 { return 0 },
		CheckPurge: func(_ context.Context, _ kv.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
			return make([]sweep.PurgeBlocker, len(tombstones))
		},
	}
	if !r.Trees.buckets[b].tryBeginBulk() {
		t.Fatal("tryBeginBulk failed with no purge running")
	}
	if err := s.Sweep(t.Context(), b); err != nil || e.Stats().Tombstones != 1 {
		t.Errorf("got %d tombstones during the install, want 1: %v", e.Stats().Tombstones, err)
	}
	r.Trees.buckets[b].endBulk(nil, nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s.Run(ctx)
	if n := e.Stats().Tombstones; n != 0 {
		t.Errorf("got %d tombstones after the install, want 0", n)
	}
}

// A dropped bucket has nothing to restore, even if it was already empty.
func TestDropClearsCorruptKeys(t *testing.T) {
	e := newEmptyEngine(t)
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	r := New(e, 2, func() *topology.View { return &top.View }) // Node 2 stores no bucket
	r.Corrupt.markKey(3, []byte("key"), 1)
	if err := r.Drop(3, top.Route(3).ChangedEpoch); err != nil || r.Corrupt.Count() != 0 {
		t.Errorf("%v, %d corrupt keys", err, r.Corrupt.Count())
	}
}

// A record is not purged if that would raise the minimum ballot above what other replicas accept.
func TestSweepRespectsMaxPurgedCounter(t *testing.T) {
	e := newEmptyEngine(t)
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	r := New(e, 1, func() *topology.View { return &top.View })
	s := &sweep.Sweeper{
		Replica: r, Schedule: r.Sweeps, Now: func() int64 { return 0 },
		CheckPurge: func(_ context.Context, _ kv.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
			return make([]sweep.PurgeBlocker, len(tombstones))
		},
	}
	for _, c := range []struct {
		key     string
		counter uint64
		purged  bool
	}{{"low", sweep.MaxPurgedCounter, true}, {"high", sweep.MaxPurgedCounter + 1, false}} {
		hash := top.Space().Hash([]byte(c.key))
		call := &Call{Epoch: top.Epoch, Bucket: top.Space().Bucket(hash), Hash: hash, Key: []byte(c.key), Ballot: kv.MakeBallot(c.counter, 1)}
		if !r.Accept(call) || call.Status != OK {
			t.Fatalf("%+v", call)
		}
		if err := s.Sweep(t.Context(), call.Bucket); err != nil {
			t.Fatal(err)
		}
		if floor := e.MinBallot(call.Bucket); (floor != 0) != c.purged {
			t.Errorf("%s: got minimum ballot %v", c.key, floor)
		}
	}
}

func TestSweepBackoffEndsWhenReplicaReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := memory.Open(memory.Config{Buckets: 16})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = e.Close() }()
		top := threeNodes(t)
		r := New(e, 1, func() *topology.View { return &top.View })
		hash := top.Space().Hash([]byte("key"))
		b := top.Space().Bucket(hash)
		if c := (&Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Ballot: 1 << 32}); !r.Accept(c) || c.Status != OK {
			t.Fatalf("%+v", c)
		}
		var alive atomic.Bool
		s := &sweep.Sweeper{
			Replica: r, Schedule: r.Sweeps, Now: func() int64 { return 1 << 40 },
			Peers: peertest.PeersWith(3, nodestate.Down, func(id kv.NodeID) bool { return id == 2 && !alive.Load() }),
			CheckPurge: func(_ context.Context, _ kv.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
				if alive.Load() {
					return make([]sweep.PurgeBlocker, len(tombstones))
				}
				return slices.Repeat([]sweep.PurgeBlocker{{Reason: sweep.BlockedByUnreachable, Node: 2}}, len(tombstones))
			},
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { s.Run(ctx); close(ended) }()
		time.Sleep(810 * time.Second) // Reach the maximum backoff, and stop well before the next sweep
		if w := s.BlockedTombstones(); len(w) != 1 || w[0].PurgeBlocker != (sweep.PurgeBlocker{Reason: sweep.BlockedByUnreachable, Node: 2}) || w[0].Items != 1 {
			t.Errorf("while the replica is unreachable: %+v", w)
		}
		alive.Store(true)
		if w := s.BlockedTombstones(); len(w) != 1 || w[0].Reason != sweep.BlockedUntilSweep {
			t.Errorf("after the replica returned: %+v", w)
		}
		time.Sleep(12 * time.Second)
		if n := e.Stats().Tombstones; n != 0 {
			t.Errorf("%d tombstones are left", n)
		}
		stop()
		<-ended
	})
}

// threeNodes returns a topology in which three nodes store every bucket.
func threeNodes(t *testing.T) *topology.Topology {
	t.Helper()
	return topologytest.New(topologytest.Shape{ClusterID: 7})
}

// A record may come from a replica that has not swept since the flush.
func TestFlushedRecordSchedulesScan(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	before := top.Epoch
	top = top.Flush()
	r := New(newEmptyEngine(t), 1, func() *topology.View { return &top.View })
	s := sweep.Sweeper{Schedule: r.Sweeps, Now: func() int64 { return 0 }}
	for _, c := range []struct {
		record store.Record
		scan   bool
	}{
		{store.Record{Ballot: 1, Promise: 1, Epoch: top.Epoch, Item: kv.Item{CAS: 1}}, false},
		{store.Record{Ballot: 1, Promise: 1, Epoch: before, Tombstone: true}, false}, // The due index lists it
		{store.Record{Ballot: 1, Promise: 1, Epoch: before, Item: kv.Item{CAS: 1}}, true},
	} {
		if r.Sweeps.AddRecord(3, nil, &c.record); (s.Backlog().Scans > 0) != c.scan {
			t.Errorf("%+v after a flush in epoch %d: needs a scan: %v", c.record, top.FlushEpoch, !c.scan)
		}
	}
}
