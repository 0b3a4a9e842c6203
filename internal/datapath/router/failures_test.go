package router_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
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
		rt := router.New(router.Config{Local: failingCoordinator{}, Self: 1, Topology: func() *topology.Topology { return &top }})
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
