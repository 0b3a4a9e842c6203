package repair_test

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// faults counts calls by name, and selects one of them to fail.
type faults struct {
	mu     sync.Mutex
	counts map[string]int
	target call
}

// call identifies a call by its name and by the number of calls with that name up to it.
type call struct {
	name string
	nth  int
}

// arm restarts the counts and selects the call that fails. The zero call selects none.
func (f *faults) arm(target call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.counts, f.target = map[string]int{}, target
}

// hit counts a call on a node, and reports whether it must fail.
func (f *faults) hit(op string, id kv.NodeID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := fmt.Sprintf("%s on node %d", op, uint64(id))
	f.counts[name]++
	return f.target == call{name, f.counts[name]}
}

// calls returns the calls since arm.
func (f *faults) calls() (all []call) {
	for _, name := range slices.Sorted(maps.Keys(f.counts)) {
		for i := range f.counts[name] {
			all = append(all, call{name, i + 1})
		}
	}
	return all
}

// newFaults returns faults, and a function that wraps the engines of nodes 1, 2 and so on.
func newFaults() (*faults, func(store.Engine) store.Engine) {
	f, last := &faults{counts: map[string]int{}}, kv.NodeID(0)
	return f, func(e store.Engine) store.Engine {
		last++
		return &faultyEngine{e, f, last}
	}
}

// faultyEngine fails the call that its faults select.
type faultyEngine struct {
	store.Engine
	faults *faults
	id     kv.NodeID
}

func (e *faultyEngine) Get(
	b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime,
) (store.ReadResult, []byte, error) {
	if e.faults.hit("Get", e.id) {
		return store.ReadResult{}, dst, errInjected
	}
	return e.Engine.Get(b, hash, key, dst, a)
}

func (e *faultyEngine) Write(w *store.Write) {
	if e.faults.hit("Write", e.id) {
		w.Err = store.ErrFull
		w.Callback.WriteDone(w)
		return
	}
	e.Engine.Write(w)
}

func (e *faultyEngine) Barrier(w *store.Write) {
	if w.ForceSync && e.faults.hit("Sync", e.id) {
		w.Err = errInjected
		w.Callback.WriteDone(w)
		return
	}
	e.Engine.Barrier(w)
}

func (e *faultyEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	if e.faults.hit("Scan", e.id) {
		return func(yield func(store.Entry, error) bool) { yield(store.Entry{}, errInjected) }
	}
	return e.Engine.ScanRanges(b, ranges)
}

func (e *faultyEngine) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	if len(requests) > 0 && e.faults.hit("Purge", e.id) {
		for i := range requests {
			requests[i].Err = errInjected
		}
		return
	}
	e.Engine.PurgeAll(b, requests)
}

// faultyThrottle sets no limit, but fails the wait that its faults select.
type faultyThrottle struct{ faults *faults }

func (faultyThrottle) Refund(int)                           {}
func (f faultyThrottle) RecordResponse(time.Duration, bool) { f.faults.hit("Response", 1) }

func (f faultyThrottle) Wait(context.Context, int) error {
	if f.faults.hit("Throttle", 1) {
		return errInjected
	}
	return nil
}

// sessionKinds names the requests of a session.
var sessionKinds = map[bucketrpc.Kind]string{
	bucketrpc.MsgDigests:      "MsgDigests",
	bucketrpc.MsgListVersions: "MsgListVersions",
	bucketrpc.MsgFetchRecords: "MsgFetchRecords",
	bucketrpc.MsgInstall:      "MsgInstall",
	bucketrpc.MsgReplicate:    "MsgReplicate",
}

// distortions turn a response into one that the leader must not accept. ignoredFor lists the requests for which
// the result is still valid.
var distortions = []struct {
	name, ignoredFor string
	apply            func(*exchange)
}{
	{"lost", "", func(x *exchange) { x.response, x.err = nil, errInjected }},
	{"fenced", "", func(x *exchange) { x.response[0] = byte(bucketrpc.StatusFenced) }},
	{"truncated", "", func(x *exchange) { x.response = x.response[:len(x.response)-1] }},
	{"too long", "MsgInstall MsgReplicate", func(x *exchange) { x.response = append(x.response, 0) }},
	{"empty list", "MsgFetchRecords MsgReplicate", func(x *exchange) { x.response = make([]byte, 5) }},
}

// Each call of a session fails in turn. The pass reports the failure, does not claim that the replicas are equal,
// and leaves no difference that the next pass cannot repair.
func TestSessionReportsEveryFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, wrap := newFaults()
		c, leader := newLedCluster(t, wrap)
		c.RebuildTrees(t)
		var distort func(*exchange)
		intercept(leader, func(x *exchange) {
			if op := sessionKinds[x.kind]; op != "" && f.hit(op, x.to) {
				distort(x)
			}
		})
		leader.Throttle = faultyThrottle{f}
		isReportedEqual := false
		leader.OnBucketEqual = func(b kv.Bucket, _ kv.Epoch, _ uint64, _ bool) {
			if b == 0 {
				isReportedEqual = true
			}
		}
		// Each key has another set of holders. The last one is chosen, but node 3 has promised a higher ballot.
		holders := [][]kv.NodeID{{1, 2}, {2, 3}, {1}, {2}, {1, 2}}
		keys := c.keysIn(0, "key", len(holders))
		counter := uint64(0)
		ballot := func(seat kv.Seat) kv.Ballot { return kv.MakeBallot(counter, seat) }
		for _, n := range c.Nodes {
			n.EnsureReplicated = func(keys [][]byte) error {
				if f.hit("Round", n.ID) {
					return errInjected
				}
				return nil
			}
		}
		// try diverges the replicas, and runs a pass in which one call fails.
		try := func(ctx context.Context, target call) error {
			counter += 10
			for i, key := range keys {
				c.store(t, key, "v", ballot(1), holders[i]...)
			}
			promise := c.NewCall(keys[4])
			promise.Ballot = ballot(2)
			c.Nodes[2].Local.Prepare(promise)
			f.arm(target)
			isReportedEqual = false
			return passWithFailure(ctx, leader)
		}
		check := func(name string) {
			t.Helper()
			if isReportedEqual || leader.Verified(0) != 0 {
				t.Fatalf("%s: the bucket counts as equal", name)
			}
			f.arm(call{})
			if err := passWithFailure(t.Context(), leader); err != nil {
				t.Errorf("%s: the next pass failed: %v", name, err)
			}
			if !c.has(t, 3, keys[0], ballot(1)) || !c.has(t, 1, keys[1], ballot(1)) {
				t.Errorf("%s: the next pass did not copy the chosen records", name)
			}
		}
		if err := try(t.Context(), call{}); err != nil {
			t.Fatal(err)
		}
		calls := f.calls()
		for _, name := range []string{"Sync on node 1", "Sync on node 2", "Throttle on node 1", "Response on node 1"} {
			if !slices.Contains(calls, call{name, 1}) {
				t.Errorf("the session has no %s", name)
			}
		}
		for _, target := range slices.DeleteFunc(calls, func(c call) bool { return c.name == "Response on node 1" }) {
			op, _, _ := strings.Cut(target.name, " ")
			for i, d := range distortions {
				if isRPC := strings.HasPrefix(op, "Msg"); strings.Contains(d.ignoredFor, op) || (!isRPC && i > 0) {
					continue
				}
				name := fmt.Sprint(target, " ", d.name)
				distort = d.apply
				if try(t.Context(), target) == nil {
					t.Errorf("%s: the pass reported no failure", name)
				}
				if leader.Stats().Unreconciled == 0 {
					t.Errorf("%s: no key counts as unreconciled", name)
				}
				check(name)
			}
			if strings.HasPrefix(op, "Msg") {
				ctx, cancel := context.WithCancel(t.Context())
				distort = func(*exchange) { cancel() }
				_ = try(ctx, target) // A shutdown is not a failure
				cancel()
				check(fmt.Sprint(target, " canceled"))
			}
		}
	})
}
