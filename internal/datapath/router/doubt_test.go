package router_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
)

// killed is a network whose nodes take what they are sent and never answer.
type killed struct{ mesh }

func (k *killed) Call(to unkai.NodeID, c *peer.Call) {
	k.asked = append(k.asked, to)
	c.Err = errors.New("the connection has ended")
	c.Done.CallDone(c)
}

// next is the coordinator that is asked then.
type next struct {
	says  unkai.Status
	asked int
}

func (n *next) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		n.asked++
		r := unkai.Result{Status: n.says}
		if n.says == unkai.Failed {
			r.Err = errors.New("no room")
		}
		b.Results = append(b.Results, r)
	}
}

// What a node may have done before it was killed is asked for again where it cannot be done
// twice, and then only a success tells anything.
func TestWhatMayHaveBeenDoneIsNotDoneTwice(t *testing.T) {
	top, members := three(t)
	unique := uint64(unkai.MakeBallot(5*unkai.Stride, 1))
	compared := func(k unkai.Kind) unkai.Op { return unkai.Op{Kind: k, Compare: true, CAS: unique} }
	chosen, vivified, stale, early := compared(unkai.Set), compared(unkai.Increment), compared(unkai.Set), compared(unkai.Set)
	chosen.NewCAS, vivified.Vivify, stale.Invalidate, early.CAS = 7, true, true, 7
	for _, c := range []struct {
		name  string
		op    unkai.Op
		says  unkai.Status
		again bool
		want  unkai.Status
	}{
		{"cas", compared(unkai.Set), unkai.OK, true, unkai.OK},
		{"cas, and the item is another", compared(unkai.Set), unkai.Exists, true, unkai.InDoubt},
		{"cas, and it is full there", compared(unkai.Set), unkai.Failed, true, unkai.InDoubt},
		{"compared append", compared(unkai.Append), unkai.OK, true, unkai.OK},
		{"compared delete, and there is nothing", compared(unkai.Delete), unkai.Miss, true, unkai.InDoubt},
		{"set", unkai.Op{Kind: unkai.Set}, unkai.OK, false, unkai.InDoubt},
		{"incr", unkai.Op{Kind: unkai.Increment}, unkai.OK, false, unkai.InDoubt},
		{"compared touch", compared(unkai.Touch), unkai.OK, false, unkai.InDoubt},
		{"cas to a chosen unique", chosen, unkai.OK, false, unkai.InDoubt},
		{"cas of a chosen unique", early, unkai.OK, false, unkai.InDoubt},
		{"compared incr that makes the item", vivified, unkai.OK, false, unkai.InDoubt},
		{"set of a late value", stale, unkai.OK, false, unkai.InDoubt},
	} {
		network, local := &killed{mesh{alive: members[:1]}}, &next{says: c.says}
		g := router.New(router.Config{
			Local: local, Self: members[1], Network: network, Timeout: time.Second, MaxRunning: 10,
			Topology: func() *topology.Topology { return top },
		})
		b := new(unkai.Batch)
		c.op.Key = []byte("k")
		*b.Add() = c.op
		g.Do(b)
		if res := b.Results[0]; res.Status != c.want || (local.asked > 0) != c.again || !slices.Equal(network.asked, members[:1]) {
			t.Errorf("%s: status %v, %v; asked %v and %d times the next", c.name, res.Status, res.Err, network.asked, local.asked)
		}
	}
}
