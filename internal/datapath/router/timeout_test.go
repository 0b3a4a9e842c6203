package router_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
)

func TestLargeValuesExtendTimeout(t *testing.T) {
	for size, want := range map[int][2]time.Duration{1: {time.Second, time.Second}, 32 << 20: {10 * time.Second, 20 * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			top, members := threeNodes(t)
			m := &fakeNetwork{alive: members[1:]}
			rt := router.New(router.Config{
				Local: noQuorumCoordinator{}, Self: members[0], Network: m, Timeout: time.Second,
				Topology: func() *topology.View { return &top.View },
			})
			b := newBatch(1)
			b.Ops[0].Kind, b.Ops[0].Value = unkai.Set, make([]byte, size)
			if rt.Do(b); m.maxTimeout < want[0] || m.maxTimeout > want[1] {
				t.Errorf("%d bytes: got timeout %v", size, m.maxTimeout)
			}
		})
	}
}
