package router_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

type noQuorumCoordinator struct{}

func (noQuorumCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: fmt.Errorf("2 of 3: %w", coordinator.ErrTooFewReplicas)})
	}
}

func TestQuorumFailureIsRetriedOnLiveReplicas(t *testing.T) {
	top, members := threeNodes(t)
	self, others := members[0], members[1:]
	for name, want := range map[string][]kv.NodeID{"none": nil, "last": others[1:], "all": others} {
		for _, kind := range []kv.Kind{kv.Set, kv.Get} {
			m := peertest.New(peertest.Node{}, want...)
			rt := router.New(router.Config{
				Local: noQuorumCoordinator{}, Self: self, Network: m, Peers: m.PeersOf(self), Timeout: time.Second,
				Topology: func() *topology.View { return &top.View },
			})
			b := newBatch(1)
			b.Ops[0].Kind = kind
			rt.Do(b)
			if !slices.Equal(m.Traffic().Called[:min(len(m.Traffic().Called), len(want))], want) || len(want) == 0 && len(m.Traffic().Called) > 0 {
				t.Errorf("%s alive: called %v", name, m.Traffic().Called)
			}
			if res := b.Results[0]; res.Status != kv.Failed || len(want) == 0 && !errors.Is(res.Err, coordinator.ErrTooFewReplicas) {
				t.Errorf("%s alive: status %d, %v", name, res.Status, res.Err)
			}
		}
	}
}

// slowNoQuorumCoordinator waits 700 ms before it fails.
type slowNoQuorumCoordinator struct{ noQuorumCoordinator }

func (l slowNoQuorumCoordinator) Do(b *kv.Batch) {
	time.Sleep(700 * time.Millisecond)
	l.noQuorumCoordinator.Do(b)
}

// Time spent locally counts against the request timeout.
func TestRetryUsesRemainingTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := threeNodes(t)
		m := peertest.New(peertest.Node{}, members[1:]...)
		rt := router.New(router.Config{
			Local: slowNoQuorumCoordinator{}, Self: members[0], Network: m,
			Peers: m.PeersOf(members[0]), Timeout: time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		if rt.Do(newBatch(1)); len(m.Traffic().Called) == 0 || m.Traffic().MaxTimeout > 300*time.Millisecond {
			t.Errorf("called %v with timeouts up to %v", m.Traffic().Called, m.Traffic().MaxTimeout)
		}
	})
}

// redirectingCoordinator returns ErrNeedsCoordinator a number of times, like a node that has not
// yet noticed that the coordinator is down.
type redirectingCoordinator struct {
	times           int
	obeysNoRedirect bool
}

func (d *redirectingCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := kv.Result{Status: kv.OK}
		if d.times--; d.times >= 0 && (!d.obeysNoRedirect || !b.Ops[len(b.Results)].NoRedirect) {
			r = kv.Result{Status: kv.Failed, Err: coordinator.ErrNeedsCoordinator}
		}
		b.Results = append(b.Results, r)
	}
}

// Nodes detect a failure at different times. A read that is redirected to the failed node waits for
// the detection.
func TestReadSurvivesCoordinatorFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := threeNodes(t)
		rt := router.New(router.Config{
			Local: &redirectingCoordinator{times: 3}, Self: members[1], Network: new(peertest.Network), Timeout: time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		b := newBatch(1)
		if rt.Do(b); b.Results[0].Status != kv.OK {
			t.Errorf("%+v", b.Results[0])
		}
	})
}

// The other replicas keep redirecting to a coordinator that is connected but still opens its store.
func TestReadSurvivesCoordinatorThatDoesNotServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := threeNodes(t)
		rt := router.New(router.Config{
			Local:    &redirectingCoordinator{times: math.MaxInt, obeysNoRedirect: true},
			Self:     members[1],
			Network:  new(peertest.Network),
			Timeout:  time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		b := newBatch(1)
		if rt.Do(b); b.Results[0].Status != kv.OK {
			t.Errorf("%+v", b.Results[0])
		}
	})
}

// newTopology returns a topology with three replicas of each bucket on the nodes 1 to lastID.
func newTopology(t *testing.T, lastID kv.NodeID) *topology.Topology {
	t.Helper()
	return topologytest.New(topologytest.Shape{ClusterID: 1, Nodes: int(lastID)})
}

// threeNodes returns a three-node topology and the replicas of the key "k".
func threeNodes(t *testing.T) (*topology.Topology, []kv.NodeID) {
	t.Helper()
	top := newTopology(t, 3)
	space := top.Space()
	return top, top.Route(space.Bucket(space.Hash([]byte("k")))).Members
}

func TestWriteToBusyNodeGetsFullTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := threeNodes(t)
		m := peertest.New(peertest.Node{}, members[1:]...)
		rt := router.New(router.Config{
			Local:   slowNoQuorumCoordinator{},
			Self:    members[0],
			Network: m,
			Peers: peertest.Peers(len(members), func(kv.NodeID) nodestate.Peer {
				return nodestate.Peer{Busy: true}
			}),
			Timeout:  time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		b := newBatch(1)
		b.Ops[0].Kind = kv.Set
		if rt.Do(b); m.Traffic().MaxTimeout != time.Second {
			t.Errorf("called %v with timeouts up to %v", m.Traffic().Called, m.Traffic().MaxTimeout)
		}
	})
}
