package replica_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/testenv"
)

const buckets = 16

// harness is the replica of a single-node cluster.
type harness struct {
	*replica.Local
	engine store.Engine
	top    atomic.Pointer[topology.Topology]
	space  ring.Space
}

func open(t *testing.T) *harness {
	t.Helper()
	return openOver(t, memoryEngine(t))
}

func memoryEngine(t *testing.T) store.Engine {
	t.Helper()
	e, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func openOver(t *testing.T, e store.Engine) *harness {
	t.Helper()
	t.Cleanup(func() { _ = e.Close() })
	h := &harness{engine: e, space: ring.NewSpace(7, buckets)}
	top := topology.New(7, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&top)
	h.Local = replica.New(e, 1, viewOf(h.top.Load))
	return h
}

func (h *harness) call(key string) *replica.Call {
	hash := h.space.Hash([]byte(key))
	return &replica.Call{Epoch: h.top.Load().Epoch, Bucket: h.space.Bucket(hash), Hash: hash, Key: []byte(key)}
}

func (h *harness) accept(t *testing.T, key, value string, b kv.Ballot, expiry int64) *replica.Call {
	t.Helper()
	c := h.call(key)
	c.Ballot = b
	if value != "" {
		c.Item = kv.Item{Value: []byte(value), CAS: uint64(b), Expiry: expiry}
	}
	if !h.Accept(c) {
		t.Fatal("the call did not complete synchronously")
	}
	return c
}

func (h *harness) read(t *testing.T, key string) *replica.Call {
	t.Helper()
	c := h.call(key)
	if !h.Read(c) {
		t.Fatal("the call did not complete synchronously")
	}
	return c
}

func ballot(n uint64) kv.Ballot { return kv.MakeBallot(n, 1) }

func TestAcceptRejectsLowerBallots(t *testing.T) {
	h := open(t)
	if c := h.accept(t, "k", "a", ballot(5), 0); c.Status != replica.OK {
		t.Fatalf("%+v", c)
	}
	if c := h.accept(t, "k", "late", ballot(4), 0); c.Status != replica.Rejected || c.HighestBallot != ballot(5) {
		t.Errorf("a lower ballot: status %d, seen %v", c.Status, c.HighestBallot)
	}
	if c := h.accept(t, "k", "a", ballot(5), 0); c.Status != replica.OK {
		t.Errorf("the same message again: %d", c.Status)
	}
	if c := h.read(t, "k"); string(c.Buf) != "a" || c.HighestBallot != ballot(5) {
		t.Errorf("%q, seen %v", c.Buf, c.HighestBallot)
	}
}

// A promise blocks lower ballots, returns the accepted value, and persists.
func TestPrepare(t *testing.T) {
	h := open(t)
	prepare := func(key string, b kv.Ballot) *replica.Call {
		c := h.call(key)
		c.Ballot = b
		if !h.Prepare(c) {
			t.Fatal("the call did not complete synchronously")
		}
		return c
	}
	if c := prepare("new", ballot(3)); c.Status != replica.OK || c.Found.Record.Ballot != 0 {
		t.Fatalf("%+v", c)
	}
	h.accept(t, "k", "a", ballot(5), 0)
	if c := prepare("k", ballot(7)); c.Status != replica.OK || c.Found.Record.Ballot != ballot(5) || string(c.Found.Record.Item.Value) != "a" {
		t.Fatalf("%+v", c)
	}
	for _, key := range []string{"new", "k"} {
		if c := h.accept(t, key, "late", ballot(2), 0); c.Status != replica.Rejected {
			t.Errorf("%s: accepted below the promise: %d", key, c.Status)
		}
		if c := prepare(key, ballot(3)); c.Status != replica.Rejected {
			t.Errorf("%s: promised less than before: %d", key, c.Status)
		}
	}
	if c := h.read(t, "k"); string(c.Buf) != "a" || c.HighestBallot != ballot(7) {
		t.Errorf("%q, seen %v", c.Buf, c.HighestBallot)
	}
	if c := h.read(t, "new"); c.Found.Record.Ballot != 0 || c.HighestBallot != ballot(3) {
		t.Errorf("%+v", c.Found)
	}
	if c := h.accept(t, "new", "b", ballot(3), 0); c.Status != replica.OK {
		t.Errorf("the promised ballot: %d", c.Status)
	}
}

func TestOldEpochIsFenced(t *testing.T) {
	h := open(t)
	old := h.call("k")
	next := h.top.Load().Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&next)
	if h.Read(old); old.Status != replica.Fenced {
		t.Errorf("a read of the old epoch: %d", old.Status)
	}
	if old.Epoch != next.Epoch {
		t.Errorf("the response has epoch %d, want the new epoch", old.Epoch)
	}
	old.Epoch, old.Ballot, old.Item = 1, ballot(1), kv.Item{CAS: 1}
	if h.Accept(old); old.Status != replica.Fenced {
		t.Errorf("an accept of the old epoch: %d", old.Status)
	}
	if n := h.Stats().Fenced; n != 2 {
		t.Errorf("%d fenced", n)
	}
}

func (h *harness) sweeper(now int64, canPurge bool, expired *[]string) *sweep.Sweeper {
	return &sweep.Sweeper{
		Replica: h.Local, Schedule: h.Sweeps, Now: func() int64 { return now }, CheckPurge: func(_ context.Context, _ kv.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
			if canPurge {
				return make([]sweep.PurgeBlocker, len(tombstones))
			}
			return slices.Repeat([]sweep.PurgeBlocker{{Reason: sweep.BlockedByStaleReplica, Node: 1}}, len(tombstones))
		},
		Expire: func(keys [][]byte) {
			for _, k := range keys {
				*expired = append(*expired, string(k))
			}
		},
		OnError: func(kv.Bucket, error) {},
	}
}

func (h *harness) sweepAll(t *testing.T, s *sweep.Sweeper) {
	t.Helper()
	for b := range buckets {
		if err := s.Sweep(t.Context(), kv.Bucket(b)); err != nil {
			t.Fatal(err)
		}
	}
}

// A purged record cannot return, and its ballot cannot be reused.
func TestPurgeRaisesMinBallot(t *testing.T) {
	h := open(t)
	for i := range 100 {
		h.accept(t, fmt.Sprint("gone", i), "x", ballot(1), 0)
		h.accept(t, fmt.Sprint("gone", i), "", ballot(9), 0)
		h.accept(t, fmt.Sprint("here", i), "x", ballot(1), 0)
	}
	var expired []string
	s := h.sweeper(1000, false, &expired)
	h.sweepAll(t, s)
	if s := h.engine.Stats(); s.Tombstones != 100 || s.Items != 100 {
		t.Fatalf("blocked tombstones were purged: %+v", s)
	}
	if w := s.BlockedTombstones(); len(w) != 1 || w[0].Reason != sweep.BlockedByStaleReplica || w[0].Node != 1 || w[0].Items != 100 || w[0].Bytes < 100*6 {
		t.Errorf("got blocked tombstones %+v, want 100 blocked by node 1", w)
	}
	s.CheckPurge = h.sweeper(0, true, nil).CheckPurge
	h.sweepAll(t, s)
	if w := s.BlockedTombstones(); len(w) > 0 {
		t.Errorf("got blocked tombstones %+v, want none", w)
	}
	if s := h.engine.Stats(); s.Tombstones != 0 || s.Items != 100 || h.Stats().Purged != 100 {
		t.Fatalf("%+v, %+v", s, h.Stats())
	}
	if c := h.accept(t, "gone7", "late", ballot(1), 0); c.Status != replica.Rejected {
		t.Error("a delayed accept resurrected a purged key")
	}
	if c := h.read(t, "gone7"); c.HighestBallot < ballot(9) {
		t.Errorf("got highest ballot %v, want at least %v", c.HighestBallot, ballot(9))
	}
	if c := h.accept(t, "gone7", "new", ballot(10), 0); c.Status != replica.OK {
		t.Errorf("a new write was rejected: %+v", c)
	}
}

func TestSweepFindsExpiredItems(t *testing.T) {
	h := open(t)
	h.accept(t, "soon", "x", ballot(1), 500)
	h.accept(t, "later", "x", ballot(1), 5000)
	var expired []string
	h.sweepAll(t, h.sweeper(499, true, &expired))
	if len(expired) != 0 {
		t.Fatalf("%q", expired)
	}
	h.sweepAll(t, h.sweeper(500, true, &expired))
	if len(expired) != 1 || expired[0] != "soon" {
		t.Fatalf("%q", expired)
	}
}

func TestSweepRemovesFlushedRecords(t *testing.T) {
	h := open(t)
	h.accept(t, "old", "x", ballot(1), 0)
	next := h.top.Load().Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&next)
	h.accept(t, "new", "x", ballot(1), 0)
	var expired []string
	h.sweepAll(t, h.sweeper(0, true, &expired))
	if c := h.read(t, "old"); c.Found.Record.Ballot != 0 {
		t.Error("the flushed record is still there")
	}
	if c := h.read(t, "new"); c.Found.Record.Ballot == 0 {
		t.Error("the record written after the flush was purged")
	}
}

// The recipient of a scan must learn that flushed records existed.
func TestScanBucketRaisesMinBallotOverFlushedRecords(t *testing.T) {
	h := open(t)
	h.accept(t, "old", "x", ballot(5), 0)
	b := h.call("old").Bucket
	scan := func() {
		t.Helper()
		if err := h.ScanBucket(b, func(*store.Entry) bool { return true }); err != nil {
			t.Fatal(err)
		}
	}
	if scan(); h.MinBallot(b) != 0 {
		t.Errorf("got minimum ballot %v before the flush, want 0", h.MinBallot(b))
	}
	next := h.top.Load().Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&next)
	if scan(); h.MinBallot(b) < ballot(5) {
		t.Errorf("minimum ballot %v does not cover the flushed record", h.MinBallot(b))
	}
}

func TestPurgeWithConcurrentWrites(t *testing.T) {
	h := open(t)
	var expired []string
	s := h.sweeper(0, true, &expired)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			for b := range buckets {
				if err := s.Sweep(ctx, kv.Bucket(b)); err != nil && !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			}
		}
	}()
	highest := kv.Ballot(0)
	for i := range testenv.ByTier[uint64](2_000, 20_000) {
		seen := h.read(t, "k").HighestBallot
		if seen < highest {
			t.Fatalf("ballots went back from %v to %v", highest, seen)
		}
		value := ""
		if i%2 == 0 {
			value = "x"
		}
		b := kv.MakeBallot(seen.Counter()+1, 1)
		if c := h.accept(t, "k", value, b, 0); c.Status != replica.OK {
			t.Fatalf("round %d: %+v", i, c)
		}
		highest = b
		if c := h.read(t, "k"); value != "" && string(c.Buf) != value {
			t.Fatalf("round %d: lost what was just written", i)
		}
	}
	cancel()
	<-done
}

func TestSweeperRunPurgesDueBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := open(t)
		h.accept(t, "k", "x", ballot(1), 0)
		h.accept(t, "k", "", ballot(2), 0)
		var expired []string
		ctx, cancel := context.WithCancel(t.Context())
		s := h.sweeper(0, true, &expired)
		s.Now = func() int64 { return time.Now().UnixMilli() }
		done := make(chan struct{})
		go func() { s.Run(ctx); close(done) }()
		time.Sleep(3 * time.Second)
		if h.Stats().Purged != 1 {
			t.Error("the tombstone is still there")
		}
		cancel()
		<-done
	})
}

func viewOf(load func() *topology.Topology) func() *topology.View {
	return func() *topology.View { return &load().View }
}
