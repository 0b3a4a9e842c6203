package router_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// stubCoordinator returns a fixed status.
type stubCoordinator struct {
	status kv.Status
	calls  int
}

func (n *stubCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		n.calls++
		r := kv.Result{Status: n.status}
		if n.status == kv.Failed {
			r.Err = errors.New("no room")
		}
		b.Results = append(b.Results, r)
	}
}

// An in-doubt write is retried only if it cannot apply twice. Only a successful retry resolves the
// doubt.
func TestInDoubtWriteIsRetriedOnlyIfSafe(t *testing.T) {
	top, members := threeNodes(t)
	unique := uint64(kv.MakeBallot(5*kv.Stride, 1))
	compared := func(k kv.Kind) kv.Op { return kv.Op{Kind: k, Compare: true, CAS: unique} }
	chosen, vivified, stale, early := compared(kv.Set), compared(kv.Increment), compared(kv.Set), compared(kv.Set)
	chosen.NewCAS, vivified.Vivify, stale.Invalidate, early.CAS = 7, true, true, 7
	for _, c := range []struct {
		name        string
		op          kv.Op
		retryStatus kv.Status
		retried     bool
		want        kv.Status
	}{
		{"cas", compared(kv.Set), kv.OK, true, kv.OK},
		{"cas, and the item is another", compared(kv.Set), kv.Exists, true, kv.InDoubt},
		{"cas, and it is full there", compared(kv.Set), kv.Failed, true, kv.InDoubt},
		{"compared append", compared(kv.Append), kv.OK, true, kv.OK},
		{"compared delete, and there is nothing", compared(kv.Delete), kv.Miss, true, kv.InDoubt},
		{"set", kv.Op{Kind: kv.Set}, kv.OK, false, kv.InDoubt},
		{"incr", kv.Op{Kind: kv.Increment}, kv.OK, false, kv.InDoubt},
		{"compared touch", compared(kv.Touch), kv.OK, false, kv.InDoubt},
		{"cas to a chosen unique", chosen, kv.OK, false, kv.InDoubt},
		{"cas of a chosen unique", early, kv.OK, false, kv.InDoubt},
		{"compared incr that makes the item", vivified, kv.OK, false, kv.InDoubt},
		{"set of a late value", stale, kv.OK, false, kv.InDoubt},
	} {
		network, local := peertest.New(peertest.Node{Err: peer.ErrConnLost}, members[0]), &stubCoordinator{status: c.retryStatus}
		rt := router.New(router.Config{
			Local: local, Self: members[1], Network: network, Peers: network.PeersOf(members[1]), Timeout: time.Second,
			Topology: func() *topology.View { return &top.View },
		})
		b := new(kv.Batch)
		c.op.Key = []byte("k")
		*b.Add() = c.op
		rt.Do(b)
		if res := b.Results[0]; res.Status != c.want || (local.calls > 0) != c.retried || !slices.Equal(network.Traffic().Called, members[:1]) {
			t.Errorf("%s: status %v, %v; called %v, and retried locally %d times", c.name, res.Status, res.Err, network.Traffic().Called, local.calls)
		}
	}
}
