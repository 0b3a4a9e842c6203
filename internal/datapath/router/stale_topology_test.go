package router_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
)

// laggingCoordinator returns ErrNotReplica for its first few operations.
type laggingCoordinator struct{ calls, after int }

func (m *laggingCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := kv.Result{Status: kv.OK}
		if m.calls++; m.calls <= m.after {
			r = kv.Result{Status: kv.Failed, Err: coordinator.ErrNotReplica}
		}
		b.Results = append(b.Results, r)
	}
}

// Nodes learn of a new topology at different times. An operation that no node accepts is retried
// until its timeout.
func TestOperationsWaitForTheTopology(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top, err := top.Join(topology.Node{ID: 2, Weight: 1})
		if err == nil {
			err = top.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, test := range []struct {
			after int
			want  kv.Status
		}{{0, kv.OK}, {3, kv.OK}, {10, kv.OK}, {1 << 30, kv.Failed}} {
			m := &laggingCoordinator{after: test.after}
			rt := router.New(router.Config{Local: m, Self: 1, Network: new(peertest.Network), Timeout: time.Second, Topology: func() *topology.View { return &top.View }})
			b := newBatch(1)
			start := time.Now()
			rt.Do(b)
			if b.Results[0].Status != test.want {
				t.Errorf("after %d redirects: %+v", test.after, b.Results[0])
			}
			if elapsed := time.Since(start); elapsed > 1100*time.Millisecond || test.after == 0 && elapsed > 0 {
				t.Errorf("after %d redirects: took %v", test.after, elapsed)
			}
		}
	})
}
