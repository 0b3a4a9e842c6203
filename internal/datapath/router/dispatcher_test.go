package router

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/monitor/activity"
	"unkai/internal/monitor/latency"
)

// okCoordinator completes every operation immediately.
type okCoordinator struct{}

func (okCoordinator) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
	}
}

// slowCoordinator takes 200 ms, and marks a Set as already logged.
type slowCoordinator struct{}

func (slowCoordinator) Do(b *unkai.Batch) {
	time.Sleep(200 * time.Millisecond)
	b.Last = 7
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Noted: b.Ops[0].Kind == unkai.Set})
	}
}

// A write waits for its namespace's mode change, and fails if the change takes too long.
func TestWriteWaitsForModeChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seal := func(top topology.Topology, err error) *topology.Topology {
			t.Helper()
			if err == nil {
				err = top.Seal()
			}
			if err != nil {
				t.Fatal(err)
			}
			return &top
		}
		stable := seal(topology.New(42, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}), nil)
		stable = seal(stable.RaiseFeatureLevel(topology.MaxFeatureLevel))
		for _, prefix := range []string{"c", "d"} {
			stable = seal(stable.SetNamespace([]byte(prefix), 1, 1, 1))
			if stable.ChangingNamespace() != nil {
				stable = seal(stable.CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: stable.Epoch}}))
			}
		}
		var top atomic.Pointer[topology.Topology]
		d := &Dispatcher{Topology: func() *topology.View { return &top.Load().View }, Strong: okCoordinator{}, Eventual: okCoordinator{}}
		set := func() unkai.Result {
			b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte("d")}, {Kind: unkai.Set, Key: []byte("cart")}}}
			for len(b.Results) < len(b.Ops) {
				d.Dispatch(&b)
			}
			return b.Results[1]
		}
		top.Store(seal(stable.RemoveNamespace([]byte("c"), 2)))
		if res := set(); res.Status != unkai.Failed {
			t.Errorf("write during a long mode change: %+v", res)
		}
		time.AfterFunc(modeChangeTimeout/2, func() { top.Store(stable) })
		if res := set(); res.Status != unkai.OK {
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
			Latencies: new(latency.Recorder), OnClientOps: func([]unkai.Op) {}, SlowLog: &slow,
		}
		for _, kind := range []unkai.Kind{unkai.Set, unkai.Get} {
			d.Do(&unkai.Batch{Ops: []unkai.Op{{Kind: kind, Key: []byte("k")}, {Kind: kind}}})
		}
		got := slow.Recent()
		if len(got) != 1 || got[0].Kind != "get" || got[0].Duration != 200 || got[0].Timings != (activity.Timings{Replicas: 200, LastNode: 7}) {
			t.Errorf("slow log: %+v", got)
		}
	})
}
