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

// lonely is a coordinator that reaches no other replica.
type lonely struct{}

func (lonely) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.Failed, Err: fmt.Errorf("2 of 3: %w", coordinator.ErrTooFewReplicas)})
	}
}

// mesh is a network in which some nodes are alive and all refuse.
type mesh struct {
	alive, asked []unkai.NodeID
	longest      time.Duration // that was waited for an answer
}

func (m *mesh) Handle(peer.Kind, peer.Handler) {}
func (m *mesh) Call(to unkai.NodeID, c *peer.Call) {
	m.asked = append(m.asked, to)
	m.longest = max(m.longest, c.Timeout)
	c.Err = peer.ErrUnreachable
	c.Done.CallDone(c)
}
func (m *mesh) IsAlive(id unkai.NodeID) bool                                  { return slices.Contains(m.alive, id) }
func (m *mesh) BootID(unkai.NodeID) uint64                                    { return 0 }
func (m *mesh) SetAddr(unkai.NodeID, string)                                  {}
func (m *mesh) Discover(context.Context, string) (id unkai.NodeID, err error) { return 0, nil }

// What a coordinator could not do because it reached too few replicas is brought
// to another one, if one is alive.
func TestAnotherReplicaMayReachMore(t *testing.T) {
	top, members := three(t)
	self, others := members[0], members[1:]
	for name, want := range map[string][]unkai.NodeID{"nobody": nil, "last": others[1:], "all": others} {
		for _, kind := range []unkai.Kind{unkai.Set, unkai.Get} {
			m := &mesh{alive: want}
			g := router.New(router.Config{
				Local: lonely{}, Self: self, Network: m, Timeout: time.Second, MaxRunning: 10,
				Topology: func() *topology.Topology { return top },
			})
			b := batch(1)
			b.Ops[0].Kind = kind
			g.Do(b)
			if !slices.Equal(m.asked[:min(len(m.asked), len(want))], want) || len(want) == 0 && len(m.asked) > 0 {
				t.Errorf("%s alive: asked %v", name, m.asked)
			}
			if res := b.Results[0]; res.Status != unkai.Failed || len(want) == 0 && !errors.Is(res.Err, coordinator.ErrTooFewReplicas) {
				t.Errorf("%s alive: status %d, %v", name, res.Status, res.Err)
			}
		}
	}
}

// late is a lonely coordinator that has hoped for the others first.
type late struct{ lonely }

func (l late) Do(b *unkai.Batch) {
	time.Sleep(700 * time.Millisecond)
	l.lonely.Do(b)
}

// What this node has waited for leaves the others less time: a client waits no longer than the
// request timeout.
func TestOthersHaveTheTimeThatIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := three(t)
		m := &mesh{alive: members[1:]}
		g := router.New(router.Config{
			Local: late{}, Self: members[0], Network: m, Timeout: time.Second, MaxRunning: 10,
			Topology: func() *topology.Topology { return top },
		})
		if g.Do(batch(1)); len(m.asked) == 0 || m.longest > 300*time.Millisecond {
			t.Errorf("asked %v, for up to %v", m.asked, m.longest)
		}
	})
}

// deferring is a coordinator that leaves reads to another one, so many times: until it knows
// that nobody is there.
type deferring struct{ times int }

func (d *deferring) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := unkai.Result{Status: unkai.OK}
		if d.times--; d.times >= 0 {
			r = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNeedsCoordinator}
		}
		b.Results = append(b.Results, r)
	}
}

// Nodes learn one after the other that one is away. A read that is left to it meanwhile waits
// for that.
func TestAReadOutlivesItsCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, members := three(t)
		g := router.New(router.Config{
			Local: &deferring{times: 3}, Self: members[1], Network: new(mesh), Timeout: time.Second, MaxRunning: 10,
			Topology: func() *topology.Topology { return top },
		})
		b := batch(1)
		if g.Do(b); b.Results[0].Status != unkai.OK {
			t.Errorf("%+v", b.Results[0])
		}
	})
}

// three is a topology of three nodes, and the replicas of the key that batches ask for.
func three(t *testing.T) (*topology.Topology, []unkai.NodeID) {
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
