package router_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
)

func TestLargeValuesExtendTimeout(t *testing.T) {
	for size, want := range map[int][2]time.Duration{1: {time.Second, time.Second}, 32 << 20: {10 * time.Second, 20 * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			top, members := threeNodes(t)
			m := peertest.New(peertest.Node{}, members[1:]...)
			rt := router.New(router.Config{
				Local: noQuorumCoordinator{}, Self: members[0], Network: m,
				Peers: m.PeersOf(members[0]), Timeout: time.Second,
				Topology: func() *topology.View { return &top.View },
			})
			b := newBatch(1)
			b.Ops[0].Kind, b.Ops[0].Value = kv.Set, make([]byte, size)
			if rt.Do(b); m.Traffic().MaxTimeout < want[0] || m.Traffic().MaxTimeout > want[1] {
				t.Errorf("%d bytes: got timeout %v", size, m.Traffic().MaxTimeout)
			}
		})
	}
}
