package peer_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// frameBytes is the length of a frame without a body.
const frameBytes = 18

// Nodes that ask each other nothing send little, and each no more when there are more of them;
// and nobody is given up.
func TestIdleNodesSendLittle(t *testing.T) {
	for _, nodes := range []int{2, 3, 17} {
		synctest.Test(t, func(t *testing.T) {
			n := newPipes()
			var ports []*peer.Transport
			name := func(i int) string { return string(rune('a' + i)) }
			for i := range nodes {
				ports = append(ports, openAt(t, n.place(name(i)), unkai.NodeID(i+1), nil))
			}
			for i, p := range ports {
				time.Sleep(7 * time.Millisecond) // no two ask each other at the same moment
				for k := range ports {
					if k != i {
						p.SetAddr(unkai.NodeID(k+1), name(k))
					}
				}
			}
			time.Sleep(10 * time.Second)
			const seconds = 30
			before := make([]peer.Stats, nodes)
			for i, p := range ports {
				before[i] = p.Stats()
			}
			time.Sleep(seconds * time.Second)
			for i, p := range ports {
				s := p.Stats()
				if s.Connects != int64(nodes-1) || s.OutgoingConns != int64(nodes-1) {
					t.Errorf("%d nodes: %+v", nodes, s)
				}
				// Of two nodes one asks, four times a second if there are few, and the other answers;
				// or both do, when they come to it at the same moment.
				frames := (s.BytesOut - before[i].BytesOut) / frameBytes
				if most := int64(seconds * min(nodes-1, 5) * 4 * 2); frames > most+most/10 || frames < most/4 {
					t.Errorf("%d nodes: one sends %d frames in %d s, and may %d", nodes, frames, seconds, most)
				}
			}
		})
	}
}

// A node that stands still is found out by those who ask it nothing, whichever of two asks the
// other whether it is there.
func TestIdleNodesNoticeWhoStandsStill(t *testing.T) {
	for after := range 12 {
		synctest.Test(t, func(t *testing.T) {
			n := newPipes()
			places := []*place{n.place("a"), n.place("b"), n.place("c")}
			var ports []*peer.Transport
			for i, at := range places {
				ports = append(ports, openAt(t, at, unkai.NodeID(i+1), nil))
			}
			for i, p := range ports {
				time.Sleep(7 * time.Millisecond)
				for k, at := range places {
					if k != i {
						p.SetAddr(unkai.NodeID(k+1), at.addr)
					}
				}
			}
			time.Sleep(time.Minute + time.Duration(after)*31*time.Millisecond)
			still := after % 3
			places[still].freeze()
			time.Sleep(700 * time.Millisecond)
			for i, p := range ports {
				if i != still && p.IsAlive(unkai.NodeID(still+1)) {
					t.Errorf("after %d: node %d has not noticed that %d stands still", after, i+1, still+1)
				}
				if other := 3 - i - still; i != still && !p.IsAlive(unkai.NodeID(other+1)) {
					t.Errorf("node %d has given up %d", i+1, other+1)
				}
			}
			places[still].thaw()
			time.Sleep(3 * time.Second)
		})
	}
}
