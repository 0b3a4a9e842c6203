package peer_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// frameBytes is the length of a frame without a body.
const frameBytes = 18

// Idle nodes stay connected with little traffic, and the traffic per node does not grow with the
// cluster.
func TestIdleNodesSendLittle(t *testing.T) {
	for _, nodes := range []int{2, 3, 17} {
		synctest.Test(t, func(t *testing.T) {
			n := newPipeNetwork()
			var transports []*peer.Transport
			name := func(i int) string { return string(rune('a' + i)) }
			for i := range nodes {
				transports = append(transports, startOnHost(t, n.addHost(name(i)), kv.NodeID(i+1), nil))
			}
			for i, p := range transports {
				time.Sleep(7 * time.Millisecond) // Stagger the nodes, so that pings do not cross
				for k := range transports {
					if k != i {
						p.SetAddr(kv.NodeID(k+1), name(k))
					}
				}
			}
			time.Sleep(10 * time.Second)
			const seconds = 30
			before := make([]peer.Stats, nodes)
			for i, p := range transports {
				before[i] = p.Stats()
			}
			time.Sleep(seconds * time.Second)
			for i, p := range transports {
				s := p.Stats()
				if s.Connects != int64(nodes-1) || s.OutgoingConns != int64(nodes-1) {
					t.Errorf("%d nodes: %+v", nodes, s)
				}
				// In a small cluster, one node of each pair pings four times per second and the
				// other responds. Both do if their pings cross.
				frames := (s.BytesOut - before[i].BytesOut) / frameBytes
				if limit := int64(seconds * min(nodes-1, 5) * 4 * 2); frames > limit+limit/10 || frames < limit/4 {
					t.Errorf("%d nodes: one sent %d frames in %d s, limit %d", nodes, frames, seconds, limit)
				}
			}
		})
	}
}

// Idle nodes detect a frozen node, no matter which side of the pair sends the pings.
func TestIdleNodesDetectFrozenNode(t *testing.T) {
	for after := range 12 {
		synctest.Test(t, func(t *testing.T) {
			n := newPipeNetwork()
			hosts := []*pipeHost{n.addHost("a"), n.addHost("b"), n.addHost("c")}
			var transports []*peer.Transport
			for i, at := range hosts {
				transports = append(transports, startOnHost(t, at, kv.NodeID(i+1), nil))
			}
			for i, p := range transports {
				time.Sleep(7 * time.Millisecond)
				for k, at := range hosts {
					if k != i {
						p.SetAddr(kv.NodeID(k+1), at.addr)
					}
				}
			}
			time.Sleep(time.Minute + time.Duration(after)*31*time.Millisecond)
			frozen := after % 3
			hosts[frozen].freeze()
			time.Sleep(700 * time.Millisecond)
			for i, p := range transports {
				if i != frozen && p.IsAlive(kv.NodeID(frozen+1)) {
					t.Errorf("round %d: node %d did not detect that %d is frozen", after, i+1, frozen+1)
				}
				if other := 3 - i - frozen; i != frozen && !p.IsAlive(kv.NodeID(other+1)) {
					t.Errorf("node %d considers %d dead", i+1, other+1)
				}
			}
			hosts[frozen].thaw()
			time.Sleep(3 * time.Second)
		})
	}
}
