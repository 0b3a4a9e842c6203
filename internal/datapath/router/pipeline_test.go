package router_test

import (
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// singleKeyCoordinator stores one value. If it is full, it rejects sets but still serves gets.
type singleKeyCoordinator struct {
	value string
	full  bool
}

func (c *singleKeyCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := kv.Result{Status: kv.OK}
		switch op := &b.Ops[len(b.Results)]; {
		case op.Kind == kv.Get:
			r.Item = kv.Item{Value: []byte(c.value), CAS: 1}
		case c.full:
			r = kv.Result{Status: kv.Failed, Err: coordinator.WrapTooFewReplicas(store.ErrFull)}
		default:
			c.value = string(op.Value)
		}
		b.Results = append(b.Results, r)
	}
}

// threeAlwaysWritable is threeNodes with an always-writable key.
func threeAlwaysWritable(t *testing.T) (*topology.Topology, []kv.NodeID) {
	t.Helper()
	base, members := threeNodes(t)
	top := *base
	top.Namespaces = []topology.Namespace{{Prefix: []byte("k"), R: 1, W: 1}}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return &top, members
}

// Each node also rejects the first request, because the router does not know its clock yet.
func TestReadsFollowTheirWritesToTheNextReplica(t *testing.T) {
	top, members := threeAlwaysWritable(t)
	for full, want := range [][]string{{"old", "a", "b"}, {"old", "a", "b"}, {"old", "a", "b"}, {"old", "old", "old"}} {
		network := peertest.New(peertest.Node{}, members...)
		for i, id := range members {
			network.Nodes[id].Serve = startServer(t, &singleKeyCoordinator{"old", i < full})
		}
		rt := router.New(router.Config{
			Self: 99, Network: network, Timeout: time.Hour,
			Topology: func() *topology.View { return &top.View },
		})
		b := newBatch(5) // get, set, get, set, get
		b.Ops[1].Kind, b.Ops[1].Value = kv.Set, []byte("a")
		b.Ops[3].Kind, b.Ops[3].Value = kv.Set, []byte("b")
		rt.Do(b)
		for i, value := range want {
			if res := b.Results[2*i]; string(res.Item.Value) != value {
				t.Errorf("%d full replicas: get %d returned %q, %v; want %q", full, i, res.Item.Value, res.Err, value)
			}
		}
	}
}

// lateOnce is a coordinator that misses the deadline of its first set.
type lateOnce struct {
	missed  bool
	applied []kv.Kind
}

func (c *lateOnce) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := kv.Result{Status: kv.OK}
		if kind := b.Ops[len(b.Results)].Kind; kind == kv.Set && !c.missed {
			c.missed, r = true, kv.Result{Status: kv.Failed, Err: coordinator.WrapTooFewReplicas(coordinator.ErrRequestExpired)}
		} else {
			c.applied = append(c.applied, kind)
		}
		b.Results = append(b.Results, r)
	}
}

// Repeating the set would erase the increment that the client sent after it.
func TestLateSetIsNotRepeatedAfterLaterWrite(t *testing.T) {
	top, members := threeAlwaysWritable(t)
	node := new(lateOnce)
	network := peertest.New(peertest.Node{Serve: startServer(t, node)}, members...)
	rt := router.New(router.Config{
		Self: 99, Network: network, Timeout: time.Hour,
		Topology: func() *topology.View { return &top.View },
	})
	b := newBatch(2)
	b.Ops[0].Kind, b.Ops[1].Kind = kv.Set, kv.Increment
	rt.Do(b)
	if len(node.applied) != 1 || b.Results[0].Status != kv.Failed || b.Results[1].Status != kv.OK {
		t.Errorf("applied %v; set has status %d, incr %d", node.applied, b.Results[0].Status, b.Results[1].Status)
	}
}
