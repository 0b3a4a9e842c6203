package router_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
)

func TestLastingOverloadIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		s := blockingCoordinator{make(chan struct{}), make(chan struct{})}
		defer close(s.release)
		rt := router.New(router.Config{Local: s, Self: 1, Topology: func() *topology.Topology { return &top }, MaxRunning: 1})
		go rt.Do(newBatch(1))
		<-s.started
		for i, want := range []bool{false, false, true} {
			b := newBatch(1)
			rt.Do(b)
			checkRejected(t, b, "overloaded")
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
