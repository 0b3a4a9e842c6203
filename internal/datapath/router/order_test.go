package router_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
)

// recoveringCoordinator lacks a quorum for the first operation only.
type recoveringCoordinator struct{}

func (recoveringCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := kv.Result{Status: kv.OK}
		if len(b.Results) == 0 {
			r = kv.Result{Status: kv.Failed, Err: fmt.Errorf("2 of 3: %w", coordinator.ErrTooFewReplicas)}
		}
		b.Results = append(b.Results, r)
	}
}

// A write fails instead of being retried after a later write of its key, so pipelined writes keep
// their order.
func TestRetryDoesNotReorderWrites(t *testing.T) {
	top := newThreeNodeTopology(t)
	space := top.Space()
	route := top.Route(space.Bucket(space.Hash([]byte("k"))))
	m := peertest.New(peertest.Node{}, route.Members...)
	rt := router.New(router.Config{
		Local: recoveringCoordinator{}, Self: route.Members[0], Network: m,
		Peers: m.PeersOf(route.Members[0]), Timeout: time.Second,
		Topology: func() *topology.View { return &top.View },
	})
	b := newBatch(1)
	second := b.Add()
	*second = b.Ops[0]
	b.Ops[0].Kind, b.Ops[1].Kind = kv.Set, kv.Set
	rt.Do(b)
	if len(m.Traffic().Called) > 0 || b.Results[1].Status != kv.OK || b.Results[0].Status != kv.Failed {
		t.Errorf("the first set was sent to %v after the second was stored: %+v", m.Traffic().Called, b.Results)
	}
}

func newThreeNodeTopology(t *testing.T) *topology.Topology {
	return newTopology(t, 3)
}

// fallbackCoordinator finds that the replicas differ, and considers another node the coordinator.
type fallbackCoordinator struct{}

func (fallbackCoordinator) Do(b *kv.Batch) {
	for _, op := range b.Ops[len(b.Results):] {
		r := kv.Result{Status: kv.OK}
		if op.Kind == kv.Get && !op.NoRedirect {
			r = kv.Result{Status: kv.Failed, Err: coordinator.ErrNeedsCoordinator}
		}
		b.Results = append(b.Results, r)
	}
}

// A read cannot be sent again after a later write of its key, so it must not be redirected.
func TestReadBeforeWriteIsNotRedirected(t *testing.T) {
	top := newThreeNodeTopology(t)
	rt := router.New(router.Config{
		Local:    fallbackCoordinator{},
		Self:     1,
		Topology: func() *topology.View { return &top.View },
		Network:  new(peertest.Network),
		Timeout:  time.Minute,
	})
	b := newBatch(2)
	b.Ops[1].Kind = kv.Delete
	if rt.Do(b); b.Results[0].Status != kv.OK {
		t.Errorf("got %+v", b.Results[0])
	}
}
