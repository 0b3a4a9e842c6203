package router_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
)

type noQuorumCoordinator struct{}

func (noQuorumCoordinator) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.Failed, Err: fmt.Errorf("2 of 3: %w", coordinator.ErrTooFewReplicas)})
	}
}

// fakeNetwork reports some nodes as alive, and fails every call.
type fakeNetwork struct {
	alive, called []unkai.NodeID
	maxTimeout    time.Duration
}

func (m *fakeNetwork) Handle(peer.Kind, peer.Handler) {}
func (m *fakeNetwork) Call(to unkai.NodeID, c *peer.Call) {
	m.called = append(m.called, to)
	m.maxTimeout = max(m.maxTimeout, c.Timeout)
	c.Err = peer.ErrUnreachable
	c.Done.CallDone(c)
}
func (m *fakeNetwork) IsAlive(id unkai.NodeID) bool                                  { return slices.Contains(m.alive, id) }
func (m *fakeNetwork) BootID(unkai.NodeID) uint64                                    { return 0 }
func (m *fakeNetwork) RoundTrip(unkai.NodeID) time.Duration                          { return 0 }
func (m *fakeNetwork) Silence(unkai.NodeID) (time.Duration, bool)                    { return 0, false }
func (m *fakeNetwork) SetAddr(unkai.NodeID, string)                                  {}
func (m *fakeNetwork) Discover(context.Context, string) (id unkai.NodeID, err error) { return 0, nil }

func TestQuorumFailureIsRetriedOnLiveReplicas(t *testing.T) {
	top, members := threeNodes(t)
	self, others := members[0], members[1:]
	for name, want := range map[string][]unkai.NodeID{"none": nil, "last": others[1:], "all": others} {
		for _, kind := range []unkai.Kind{unkai.Set, unkai.Get} {
			m := &fakeNetwork{alive: want}
			rt := router.New(router.Config{
				Local: noQuorumCoordinator{}, Self: self, Network: m, Timeout: time.Second,
				Topology: func() *topology.View { return &top.View },
			})
			b := newBatch(1)
			b.Ops[0].Kind = kind
			rt.Do(b)
			if !slices.Equal(m.called[:min(len(m.called), len(want))], want) || len(want) == 0 && len(m.called) > 0 {
				t.Errorf("%s alive: called %v", name, m.called)
			}
			if res := b.Results[0]; res.Status != unkai.Failed || len(want) == 0 && !errors.Is(res.Err, coordinator.ErrTooFewReplicas) {
				t.Errorf("%s alive: status %d, %v", name, res.Status, res.Err)
			}
		}
	}
}

// slowNoQuorumCoordinator waits 700 ms before it fails.
type slowNoQuorumCoordinator struct{ noQuorumCoordinator }

func (l slowNoQuorumCoordinator) Do(b *unkai.Batch) {
	time.Sleep(700 * time.Millisecond)
	l.noQuorumCoordinator.Do(b)
}

// Time spent locally counts against the request timeout.
func TestRetryUsesRemainingTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := threeNodes(t)
		m := &fakeNetwork{alive: members[1:]}
		rt := router.New(router.Config{
			Local: slowNoQuorumCoordinator{}, Self: members[0], Network: m, Timeout: time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		if rt.Do(newBatch(1)); len(m.called) == 0 || m.maxTimeout > 300*time.Millisecond {
			t.Errorf("called %v with timeouts up to %v", m.called, m.maxTimeout)
		}
	})
}

// redirectingCoordinator returns ErrNeedsCoordinator a number of times, like a node that has not
// yet noticed that the coordinator is down.
type redirectingCoordinator struct{ times int }

func (d *redirectingCoordinator) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := unkai.Result{Status: unkai.OK}
		if d.times--; d.times >= 0 {
			r = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNeedsCoordinator}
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
			Local: &redirectingCoordinator{times: 3}, Self: members[1], Network: new(fakeNetwork), Timeout: time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		b := newBatch(1)
		if rt.Do(b); b.Results[0].Status != unkai.OK {
			t.Errorf("%+v", b.Results[0])
		}
	})
}

// threeNodes returns a three-node topology and the replicas of the key "k".
func threeNodes(t *testing.T) (*topology.Topology, []unkai.NodeID) {
	t.Helper()
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := range unkai.NodeID(2) {
		var err error
		if top, err = top.Join(topology.Node{ID: id + 2, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	top, err := top.Attach(2, 3)
	if err != nil {
		t.Fatal(err)
	}
	var all []unkai.Bucket
	for b := range top.Buckets {
		all = append(all, unkai.Bucket(b))
	}
	top = top.AdvanceMigrations(all, nil, 1<<16, nil)
	top = top.AdvanceMigrations(nil, all, 1<<16, nil)
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	space := top.Space()
	return &top, top.Route(space.Bucket(space.Hash([]byte("k")))).Members
}
