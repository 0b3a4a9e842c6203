package coordinator_test

import (
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const self kv.NodeID = 1

// singleNode is a coordinator with one replica.
type singleNode struct {
	*coordinator.Coordinator
	engine *fakeEngine
	top    atomic.Pointer[topology.Topology]
	now    atomic.Int64
}

func newSingleNode(timeout time.Duration) *singleNode {
	h := &singleNode{engine: newFakeEngine()}
	top := topology.New(42, 16, 3, 2, 2, topology.Node{ID: self, Weight: 1})
	if err := top.Seal(); err != nil {
		panic(err)
	}
	h.top.Store(&top)
	h.now.Store(1_000_000)
	h.Coordinator = coordinator.New(coordinator.Config{
		Local: replica.New(h.engine, self, viewOf(h.top.Load)), Self: self, Topology: viewOf(h.top.Load),
		Now: h.now.Load, MaxValue: 1 << 20, Timeout: timeout,
	})
	return h
}

func (h *singleNode) runOps(ops ...kv.Op) []kv.Result {
	b := kv.Batch{Ops: ops}
	b.Run(h.Do)
	return b.Results
}

func set(key, value string) kv.Op {
	return kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte(value)}
}

func get(key string) kv.Op { return kv.Op{Key: []byte(key)} }

func incr(key string) kv.Op {
	return kv.Op{Kind: kv.Increment, Key: []byte(key), Delta: 1, Vivify: true, Initial: 1}
}

func TestBatchRunsInOrder(t *testing.T) {
	h := newSingleNode(time.Second)
	res := h.runOps(get("k"), set("k", "a"), get("k"), incr("n"), incr("n"), get("n"), kv.Op{Kind: kv.Delete, Key: []byte("k")}, get("k"))
	for i, want := range []string{"miss", "ok", "ok a", "ok", "ok", "ok 2", "ok", "miss"} {
		if got := formatResult(res[i]); got != want {
			t.Errorf("operation %d: %q, want %q", i, got, want)
		}
	}
	if res[2].Item.CAS != res[1].Item.CAS {
		t.Errorf("cas unique after the set is %d, and %d when read", res[1].Item.CAS, res[2].Item.CAS)
	}
}

func formatResult(r kv.Result) string {
	switch r.Status {
	case kv.OK:
		if len(r.Item.Value) > 0 {
			return "ok " + string(r.Item.Value)
		}
		return "ok"
	case kv.Miss:
		return "miss"
	}
	return fmt.Sprintf("%d %v", r.Status, r.Err)
}

// While the first writes wait for an fsync, later operations on the same key queue and share one
// round.
func TestBatchSharesRoundOnSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.engine.setManualSync(true)
		var res []kv.Result
		done := make(chan struct{})
		go func() {
			defer close(done)
			res = h.runOps(set("k", "a"), get("k"), set("l", "b"), incr("n"), incr("n"), incr("n"), get("n"))
		}()
		for range 2 {
			synctest.Wait()
			h.engine.syncWrites(nil)
		}
		<-done
		for i, want := range []string{"ok", "ok a", "ok", "ok", "ok", "ok", "ok 3"} {
			if got := formatResult(res[i]); got != want {
				t.Errorf("operation %d: %q, want %q", i, got, want)
			}
		}
		if h.engine.writes != 4 {
			t.Errorf("%d writes; the second and third incr should have shared one", h.engine.writes)
		}
	})
}

func TestResponsesWaitForFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.engine.setManualSync(true)
		var completed atomic.Int32
		for _, op := range []kv.Op{set("k", "a"), get("k"), get("k")} {
			go func() {
				h.runOps(op)
				completed.Add(1)
			}()
			synctest.Wait()
		}
		if n := completed.Load(); n != 0 {
			t.Fatalf("%d operations completed before the sync", n)
		}
		h.engine.syncWrites(nil)
		synctest.Wait()
		if n := completed.Load(); n != 3 {
			t.Fatalf("%d of 3 operations completed after the sync", n)
		}
	})
}

type noopCallback struct{}

func (noopCallback) WriteDone(*store.Write) {}

// A read must also wait for the fsync of a value that another coordinator wrote.
func TestReadWaitsForOtherCoordinatorsFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.engine.setManualSync(true)
		h.engine.Write(&store.Write{Key: []byte("k"), Callback: noopCallback{}, Record: store.Record{
			Ballot: 77, Promise: 77, Epoch: 1, Item: kv.Item{Value: []byte("v"), CAS: 77},
		}})
		for _, op := range []kv.Op{get("k"), {Kind: kv.Add, Key: []byte("k")}} {
			var res kv.Result
			done := make(chan struct{})
			go func() { defer close(done); res = h.runOps(op)[0] }()
			synctest.Wait()
			select {
			case <-done:
				t.Errorf("%v completed before the sync: %s", op.Kind, formatResult(res))
			default:
			}
			h.engine.syncWrites(nil)
			<-done
			if op.Kind == kv.Get && formatResult(res) != "ok v" || op.Kind == kv.Add && res.Status != kv.NotStored {
				t.Errorf("%v: %s", op.Kind, formatResult(res))
			}
			h.engine.Write(&store.Write{Key: []byte("k"), Callback: noopCallback{}, ExpectedBallot: 77, ExpectedPromise: 77, Record: store.Record{
				Ballot: 77, Promise: 77, Epoch: 1, Item: kv.Item{Value: []byte("v"), CAS: 77},
			}})
		}
		h.engine.syncWrites(nil)
	})
}

func TestConcurrentIncrementsAreNotLost(t *testing.T) {
	for _, slowDisk := range []bool{false, true} {
		t.Run("slow disk "+strconv.FormatBool(slowDisk), func(t *testing.T) {
			h := newSingleNode(time.Minute)
			h.engine.setManualSync(slowDisk)
			stop := make(chan struct{})
			syncer := make(chan struct{})
			go func() {
				defer close(syncer)
				for {
					select {
					case <-h.engine.arrived:
						h.engine.syncWrites(nil)
					case <-stop:
						return
					}
				}
			}()
			const clients, each = 32, 200
			var wg sync.WaitGroup
			for c := range clients {
				wg.Go(func() {
					for i := range each {
						for _, r := range h.runOps(incr("hot"), incr("warm"+strconv.Itoa(c%4)), get("hot"), set("own"+strconv.Itoa(c), strconv.Itoa(i))) {
							if r.Status != kv.OK {
								t.Errorf("client %d: %v", c, formatResult(r))
							}
						}
					}
				})
			}
			wg.Wait()
			close(stop)
			<-syncer
			h.engine.setManualSync(false)
			if got := formatResult(h.runOps(get("hot"))[0]); got != fmt.Sprintf("ok %d", clients*each) {
				t.Errorf("counted %s, want %d", got, clients*each)
			}
			if h.Stats().Shared == 0 && slowDisk {
				t.Error("no round was shared")
			}
		})
	}
}

// Concurrent read-modify-write loops must count every successful CAS exactly once.
func TestConcurrentCASLosesNoUpdate(t *testing.T) {
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "0"))
	const clients, each = 16, 100
	var lost, won atomic.Int64
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for n := 0; n < each; {
				r := h.runOps(get("k"))[0]
				v, err := strconv.Atoi(string(r.Item.Value))
				if err != nil {
					t.Error(err)
					return
				}
				op := set("k", strconv.Itoa(v+1))
				op.Compare, op.CAS = true, r.Item.CAS
				switch s := h.runOps(op)[0].Status; s {
				case kv.OK:
					won.Add(1)
					n++
				case kv.Exists:
					lost.Add(1)
				default:
					t.Errorf("status %d", s)
					return
				}
			}
		})
	}
	wg.Wait()
	if got := formatResult(h.runOps(get("k"))[0]); got != fmt.Sprintf("ok %d", clients*each) {
		t.Errorf("%s after %d successes and %d refusals", got, won.Load(), lost.Load())
	}
}

// Every change in a shared round needs its own CAS unique. Otherwise a client that read between two
// changes could overwrite the second without having seen it.
func TestSharedRoundsAssignDistinctCASUniques(t *testing.T) {
	h := newSingleNode(time.Minute)
	seen := map[uint64]bool{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for range 100 {
				r := h.runOps(incr("k"))[0]
				mu.Lock()
				if seen[r.Item.CAS] {
					t.Errorf("cas unique %d was given twice", r.Item.CAS)
				}
				seen[r.Item.CAS] = true
				mu.Unlock()
			}
		})
	}
	wg.Wait()
}

func TestExpirationSurvivesClockRollback(t *testing.T) {
	h := newSingleNode(time.Minute)
	op := set("k", "v")
	op.Expiry = 2_000_000
	h.runOps(op)
	if got := formatResult(h.runOps(get("k"))[0]); got != "ok v" {
		t.Fatal(got)
	}
	h.now.Store(2_000_000)
	if got := formatResult(h.runOps(get("k"))[0]); got != "miss" {
		t.Fatal(got)
	}
	h.now.Store(1_000_000) // Set the clock back
	if got := formatResult(h.runOps(get("k"))[0]); got != "miss" {
		t.Error("the key came back")
	}
	if !h.engine.records["k"].Tombstone {
		t.Error("the expired key has no tombstone")
	}
}

func TestFlushHidesItems(t *testing.T) {
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "v"), set("n", "5"))
	next := h.top.Load().Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&next)
	for i, got := range h.runOps(get("k"), kv.Op{Kind: kv.Increment, Key: []byte("n"), Delta: 1}, set("k", "w"), get("k")) {
		if want := []string{"miss", "miss", "ok", "ok w"}[i]; formatResult(got) != want {
			t.Errorf("operation %d: %s, want %s", i, formatResult(got), want)
		}
	}
}

// The epoch changes after the coordinator reads it and before the replica checks it.
func TestStaleEpochIsRetried(t *testing.T) {
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "v"))
	stale := h.top.Load()
	next := stale.Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	lookups := 0
	c := coordinator.New(coordinator.Config{
		Local: replica.New(h.engine, self, func() *topology.View { return &next.View }), Self: self,
		Topology: func() *topology.View {
			if lookups++; lookups%3 != 0 {
				return &stale.View
			}
			return &next.View
		},
		Now: h.now.Load, MaxValue: 1 << 20, Timeout: time.Minute,
	})
	h.Coordinator = c
	for i, got := range h.runOps(get("k"), set("k", "w"), get("k")) {
		if want := []string{"miss", "ok", "ok w"}[i]; formatResult(got) != want {
			t.Errorf("operation %d: %s, want %s", i, formatResult(got), want)
		}
	}
	if c.Stats().Retried == 0 {
		t.Error("no round was retried")
	}
}

func TestRejectedWriteIsNotApplied(t *testing.T) {
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "v"))
	h.engine.rejectWrites(store.ErrFull, 0)
	for _, r := range h.runOps(set("k", "w"), incr("n")) {
		if r.Status != kv.Failed || !errors.Is(r.Err, store.ErrFull) {
			t.Errorf("%s", formatResult(r))
		}
	}
	if got := formatResult(h.runOps(get("k"))[0]); got != "ok v" {
		t.Error(got)
	}
}

// When the store rejects one operation of a shared round, the others are retried without it.
func TestRejectedWriteDoesNotFailSharedRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.runOps(set("k", "v"))
		h.engine.setManualSync(true)
		results := make([]string, 4)
		var wg sync.WaitGroup
		for i, op := range []kv.Op{set("k", "a"), set("k", "b"), get("k"), get("k")} {
			wg.Go(func() { results[i] = formatResult(h.runOps(op)[0]) })
			synctest.Wait()
		}
		h.engine.rejectWrites(store.ErrFull, 0) // Fails the second round, which the other operations share
		h.engine.syncWrites(nil)
		wg.Wait()
		if results[0] != "ok" || results[2] != "ok a" || results[3] != "ok a" {
			t.Errorf("%q", results)
		}
		if results[1] == "ok" {
			t.Error("a rejected set was reported as stored")
		}
	})
}

func TestDeleteSucceedsInRoundWithRejectedSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.runOps(set("k", "v"))
		h.engine.setManualSync(true)
		results := make([]kv.Result, 3)
		var wg sync.WaitGroup
		for i, op := range []kv.Op{set("k", "a"), {Kind: kv.Delete, Key: []byte("k")}, set("k", "b")} {
			wg.Go(func() { results[i] = h.runOps(op)[0] })
			synctest.Wait()
		}
		h.engine.markFull() // the second round has the delete and the second set
		for range 3 {
			h.engine.syncWrites(nil)
			synctest.Wait()
		}
		wg.Wait()
		if results[0].Status != kv.OK || results[1].Status != kv.OK {
			t.Errorf("the first set: %s, the delete: %s", formatResult(results[0]), formatResult(results[1]))
		}
		if results[2].Status != kv.Failed || !errors.Is(results[2].Err, store.ErrFull) {
			t.Errorf("the set on a full store: %s", formatResult(results[2]))
		}
	})
}

// A direct read that finds an expired item needs a round. It must still run before a later set of
// the same batch.
func TestReadThatFallsBackToRoundKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.engine.setManualSync(true)
		other := coordinator.New(coordinator.Config{
			Local: replica.New(h.engine, self, viewOf(h.top.Load)), Self: self, Topology: viewOf(h.top.Load),
			Now: h.now.Load, MaxValue: 1 << 20, Timeout: time.Minute,
		})
		var wg sync.WaitGroup
		wg.Go(func() {
			op := set("k", "old")
			op.Expiry = h.now.Load() + 1000
			b := kv.Batch{Ops: []kv.Op{op}}
			other.Do(&b)
		})
		synctest.Wait()
		h.now.Add(5000)
		var res []kv.Result
		wg.Go(func() { res = h.runOps(get("k"), set("k", "new"), get("k")) })
		for range 4 {
			synctest.Wait()
			h.engine.syncWrites(nil)
		}
		wg.Wait()
		if formatResult(res[0]) != "miss" || formatResult(res[1]) != "ok" || formatResult(res[2]) != "ok new" {
			t.Errorf("%s, %s, %s", formatResult(res[0]), formatResult(res[1]), formatResult(res[2]))
		}
	})
}

func TestStoreFailureLeavesWriteInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.engine.setManualSync(true)
		results := make([]kv.Result, 2)
		var wg sync.WaitGroup
		for i, op := range []kv.Op{set("k", "a"), set("l", "b")} {
			wg.Go(func() { results[i] = h.runOps(op)[0] })
		}
		synctest.Wait()
		h.engine.syncWrites(store.ErrFailed)
		wg.Wait()
		for _, r := range results {
			if r.Status != kv.InDoubt {
				t.Errorf("%s", formatResult(r))
			}
		}
	})
}

// A set times out before its value is durable. If the disk then fails, a read in the same round
// must not return that value.
func TestAbandonedUnsyncedWriteIsNotReturned(t *testing.T) {
	for _, syncErr := range []error{store.ErrFailed, store.ErrFull} {
		synctest.Test(t, func(t *testing.T) {
			h := newSingleNode(time.Second)
			h.runOps(set("k", "old"))
			h.engine.setManualSync(true)
			go h.runOps(set("k", "first"))
			synctest.Wait()
			set2 := make(chan struct{})
			go func() { h.runOps(set("k", "undurable")); close(set2) }()
			synctest.Wait()
			time.Sleep(900 * time.Millisecond)
			var res kv.Result
			got := make(chan struct{})
			go func() { res = h.runOps(get("k"))[0]; close(got) }()
			synctest.Wait()
			h.engine.syncWrites(nil) // the next round serves the set and the get together
			synctest.Wait()
			<-set2
			h.engine.setManualSync(false)
			h.engine.syncWrites(syncErr)
			<-got
			if string(res.Item.Value) == "undurable" && errors.Is(syncErr, store.ErrFailed) {
				t.Errorf("%v: read returned a value that is not durable: %s", syncErr, formatResult(res))
			}
		})
	}
}

func TestManyAppendsNeedLittleMemory(t *testing.T) {
	var before, after runtime.MemStats
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Minute)
		h.runOps(set("k", string(make([]byte, 100_000))))
		h.engine.setManualSync(true)
		b := kv.Batch{}
		*b.Add() = set("k", string(make([]byte, 100_000)))
		for range 500 {
			*b.Add() = kv.Op{Kind: kv.Append, Key: []byte("k"), Value: []byte("x")}
		}
		runtime.ReadMemStats(&before)
		done := make(chan struct{})
		go func() { h.Do(&b); close(done) }()
		for range 2 {
			synctest.Wait()
			h.engine.syncWrites(nil)
		}
		<-done
		runtime.ReadMemStats(&after)
		if res := h.engine.records["k"].Item.Value; len(res) != 100_500 {
			t.Errorf("%d bytes", len(res))
		}
	})
	if n := after.TotalAlloc - before.TotalAlloc; n > 5_000_000 {
		t.Errorf("500 appends to 100 kB took %d bytes", n)
	}
}

// While the disk hangs, operations time out as failed or in doubt. The key is usable again when the
// disk recovers.
func TestTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSingleNode(time.Second)
		h.engine.setManualSync(true)
		results := make([]kv.Result, 4)
		var wg sync.WaitGroup
		for i, op := range []kv.Op{set("k", "a"), set("k", "b"), get("k"), set("other", "x")} {
			wg.Go(func() { results[i] = h.runOps(op)[0] })
			synctest.Wait()
		}
		start := time.Now()
		wg.Wait()
		if d := time.Since(start); d > 1100*time.Millisecond {
			t.Errorf("took %v", d)
		}
		for i, want := range []kv.Status{kv.InDoubt, kv.Failed, kv.Failed, kv.InDoubt} {
			if results[i].Status != want {
				t.Errorf("operation %d: %s, want status %d", i, formatResult(results[i]), want)
			}
		}
		// The abandoned rounds finish and release the key.
		h.engine.setManualSync(false)
		h.engine.syncWrites(nil)
		synctest.Wait()
		if got := formatResult(h.runOps(get("k"))[0]); got != "ok a" {
			t.Error(got)
		}
		if got := formatResult(h.runOps(set("k", "c"))[0]); got != "ok" {
			t.Error(got)
		}
	})
}

// A large value extends the timeout, even if the request is a small append. A small value does not.
func TestLargeValuesExtendTimeout(t *testing.T) {
	const large = 900 << 10 // Close to the limit for an append
	grown := kv.Op{Kind: kv.Append, Key: []byte("k"), Value: []byte("b")}
	for _, c := range []struct {
		name  string
		op    kv.Op
		after time.Duration
		want  kv.Status
	}{
		{"a large value", set("k", string(make([]byte, large))), 1100 * time.Millisecond, kv.OK},
		{"a very large one", set("k", string(make([]byte, 8<<20))), 2500 * time.Millisecond, kv.OK},
		{"a touch of a large one", touch("k", 1e9), 1100 * time.Millisecond, kv.OK},
		{"a large one that times out", set("k", string(make([]byte, large))), 2 * time.Second, kv.InDoubt},
		{"grown to a large one", grown, 1100 * time.Millisecond, kv.OK},
		{"a small one", set("k", "b"), 1100 * time.Millisecond, kv.InDoubt},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSingleNode(time.Second)
				h.runOps(set("k", string(make([]byte, large))))
				h.engine.setManualSync(true)
				go func() {
					time.Sleep(c.after)
					h.engine.setManualSync(false)
					h.engine.syncWrites(nil)
				}()
				if got := h.runOps(c.op)[0]; got.Status != c.want {
					t.Errorf("%s, want status %d", formatResult(got), c.want)
				}
				time.Sleep(10 * time.Second) // Let the delayed sync run
			})
		})
	}
}

func TestBatchDefersReadsBeyondItsQuotas(t *testing.T) {
	h := newSingleNode(time.Minute)
	var b kv.Batch
	for i := range 10 {
		h.runOps(set(strconv.Itoa(i), string(make([]byte, 1000))))
		*b.Add() = kv.Op{Key: []byte(strconv.Itoa(i)), Quota: 250}
	}
	if h.Do(&b); len(b.Results) != 10 || len(b.Values) != 2000 {
		t.Fatalf("got %d results and %d bytes with space for 2.5 values", len(b.Results), len(b.Values))
	}
	for i, r := range b.Results {
		if errors.Is(r.Err, coordinator.ErrDeferred) != (i >= 2) || r.Size != 1000 {
			t.Errorf("operation %d: %s", i, formatResult(r))
		}
	}
}

func viewOf(load func() *topology.Topology) func() *topology.View {
	return func() *topology.View { return &load().View }
}
