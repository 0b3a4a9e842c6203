package router_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
)

// Another node has longer for what is large, and not for the rest.
func TestLargeValuesHaveMoreTime(t *testing.T) {
	for size, want := range map[int][2]time.Duration{1: {time.Second, time.Second}, 32 << 20: {10 * time.Second, 20 * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			top, members := three(t)
			m := &mesh{alive: members[1:]}
			g := router.New(router.Config{
				Local: lonely{}, Self: members[0], Network: m, Timeout: time.Second, MaxRunning: 10,
				Topology: func() *topology.Topology { return top },
			})
			b := batch(1)
			b.Ops[0].Kind, b.Ops[0].Value = unkai.Set, make([]byte, size)
			if g.Do(b); m.longest < want[0] || m.longest > want[1] {
				t.Errorf("%d bytes have %v", size, m.longest)
			}
		})
	}
}
