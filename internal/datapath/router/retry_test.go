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
	"unkai/internal/test/peertest"
)

// stubCoordinator returns a fixed status.
type stubCoordinator struct {
	status unkai.Status
	calls  int
}

func (n *stubCoordinator) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		n.calls++
		r := unkai.Result{Status: n.status}
		if n.status == unkai.Failed {
			r.Err = errors.New("no room")
		}
		b.Results = append(b.Results, r)
	}
}

// An in-doubt write is retried only if it cannot apply twice. Only a successful retry resolves the
// doubt.
func TestInDoubtWriteIsRetriedOnlyIfSafe(t *testing.T) {
	top, members := threeNodes(t)
	unique := uint64(unkai.MakeBallot(5*unkai.Stride, 1))
	compared := func(k unkai.Kind) unkai.Op { return unkai.Op{Kind: k, Compare: true, CAS: unique} }
	chosen, vivified, stale, early := compared(unkai.Set), compared(unkai.Increment), compared(unkai.Set), compared(unkai.Set)
	chosen.NewCAS, vivified.Vivify, stale.Invalidate, early.CAS = 7, true, true, 7
	for _, c := range []struct {
		name        string
		op          unkai.Op
		retryStatus unkai.Status
		retried     bool
		want        unkai.Status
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
		network, local := peertest.New(peertest.Node{Err: peer.ErrConnLost}, members[0]), &stubCoordinator{status: c.retryStatus}
		rt := router.New(router.Config{
			Local: local, Self: members[1], Network: network, Peers: network.PeersOf(members[1]), Timeout: time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		b := new(unkai.Batch)
		c.op.Key = []byte("k")
		*b.Add() = c.op
		rt.Do(b)
		if res := b.Results[0]; res.Status != c.want || (local.calls > 0) != c.retried || !slices.Equal(network.Traffic().Called, members[:1]) {
			t.Errorf("%s: status %v, %v; called %v, and retried locally %d times", c.name, res.Status, res.Err, network.Traffic().Called, local.calls)
		}
	}
}
