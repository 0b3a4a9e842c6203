package router

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/latency"
	"unkai/internal/test/topologytest"
)

// okCoordinator completes every operation immediately.
type okCoordinator struct{}

func (okCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
	}
}

// slowCoordinator takes 200 ms, and marks a Set as already logged.
type slowCoordinator struct{}

func (slowCoordinator) Do(b *kv.Batch) {
	time.Sleep(200 * time.Millisecond)
	b.Last = 7
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.OK, Noted: b.Ops[0].Kind == kv.Set})
	}
}

// A write waits for its namespace's mode change, and fails if the change takes too long.
func TestWriteWaitsForModeChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable := topologytest.New(topologytest.Shape{Nodes: 1})
		for _, prefix := range []string{"c", "d"} {
			stable = topologytest.AddNamespace(stable, prefix, 1, 1, 1)
		}
		var top atomic.Pointer[topology.Topology]
		d := &Dispatcher{Topology: func() *topology.View { return &top.Load().View }, Strong: okCoordinator{}, Eventual: okCoordinator{}}
		set := func() kv.Result {
			b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("d")}, {Kind: kv.Set, Key: []byte("cart")}}}
			b.Run(d.Dispatch)
			return b.Results[1]
		}
		top.Store(topologytest.Seal(stable.RemoveNamespace([]byte("c"), 2)))
		if res := set(); res.Status != kv.Failed {
			t.Errorf("write during a long mode change: %+v", res)
		}
		time.AfterFunc(modeChangeTimeout/2, func() { top.Store(stable) })
		if res := set(); res.Status != kv.OK {
			t.Errorf("write during a short mode change: %+v", res)
		}
	})
}

// The dispatcher logs a slow batch only if the coordinator has not logged it.
func TestSlowBatchIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow activity.SlowLog
		d := &Dispatcher{
			Topology: func() *topology.View { return &new(topology.Topology).View }, Strong: slowCoordinator{},
			Latencies:   new(latency.Recorder),
			OnClientOps: func(kv.BatchSender, []kv.Op, []kv.Result) {}, SlowLog: &slow,
		}
		for _, kind := range []kv.Kind{kv.Set, kv.Get} {
			d.Do(&kv.Batch{Ops: []kv.Op{{Kind: kind, Key: []byte("k")}, {Kind: kind}}})
		}
		got := slow.Recent()
		if len(got) != 1 || got[0].Kind != "get" || got[0].Duration != 200 || got[0].Timings != (activity.Timings{Replicas: 200, LastNode: 7}) {
			t.Errorf("slow log: %+v", got)
		}
	})
}

// remoteWriteCoordinator waits for node 7 in a write, and for no node in a read.
type remoteWriteCoordinator struct{}

func (remoteWriteCoordinator) Do(b *kv.Batch) {
	if b.Ops[len(b.Results)].Kind == kv.Set {
		b.Last = 7
	}
	b.Results = append(b.Results, kv.Result{Status: kv.OK})
}

// The slow log needs the last node even if the dispatcher runs the operations in another batch.
func TestDispatcherKeepsLastNode(t *testing.T) {
	top := topologytest.New(topologytest.Shape{Nodes: 1})
	top = topologytest.Seal(top.UpdateNamespace([]byte("c"), topology.NamespaceUpdate{R: 1, W: 1}, 1))
	d := &Dispatcher{
		Topology: func() *topology.View { return &top.View },
		Strong:   remoteWriteCoordinator{},
		Reclaim:  func(retry func() bool) { retry() },
	}
	b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("a")}, {Kind: kv.Get, Key: []byte("b")}}}
	d.Dispatch(&b)
	if b.Last != 7 {
		t.Errorf("last node with namespaces: %d, want 7", b.Last)
	}
	b.Last = 0
	b.Results[0] = kv.Result{Status: kv.Failed, Err: store.ErrFull}
	d.retryAfterReclaim(&b, 0)
	if b.Last != 7 {
		t.Errorf("last node after a retry: %d, want 7", b.Last)
	}
}
