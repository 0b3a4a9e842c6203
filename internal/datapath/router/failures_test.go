package router_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/router"
)

type failingCoordinator struct{}

func (failingCoordinator) Do(b *unkai.Batch) { b.Reject(errors.New("broken")) }

func TestLastingFailuresAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		rt := router.New(router.Config{Local: failingCoordinator{}, Self: 1, Topology: func() *topology.View { return &top.View }})
		for i, want := range []bool{false, false, true} {
			b := newBatch(1)
			rt.Do(b)
			checkRejected(t, b, "broken")
			if got := rt.Load().Failing; got != want {
				t.Errorf("after %d rejections, Failing is %v", i+1, got)
			}
			time.Sleep(500 * time.Millisecond)
		}
		time.Sleep(4 * time.Second)
		if rt.Load().Failing {
			t.Error("the report outlasts the rejections")
		}
	})
}

// overloadedCoordinator rejects some batches before it serves one.
type overloadedCoordinator struct{ rejections atomic.Int64 }

func (c *overloadedCoordinator) Do(b *unkai.Batch) {
	if c.rejections.Add(-1) >= 0 {
		b.Reject(admission.ErrOverloaded)
		return
	}
	b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
}

func TestRemoteRejectionWaitsAtSender(t *testing.T) {
	for rejections, want := range map[int64]unkai.Status{2: unkai.OK, 3: unkai.Failed} {
		c := new(overloadedCoordinator)
		c.rejections.Store(rejections)
		b := &unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte("k")}}}
		if newMapRouter(t, c, topology.MaxFeatureLevel).Do(b); b.Results[0].Status != want {
			t.Errorf("after %d rejections: %+v", rejections, b.Results[0])
		}
	}
}
