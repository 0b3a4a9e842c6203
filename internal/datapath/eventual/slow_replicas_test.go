package eventual

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/datapath/replica"
)

// refusingPeer fails the merges that refuses selects, without executing them.
type refusingPeer struct {
	Peer
	refuses func(*replica.Call) bool
}

func (p refusingPeer) Merge(c *replica.Call) bool {
	if !p.refuses(c) {
		return p.Peer.Merge(c)
	}
	c.Status = replica.Failed
	c.Err = errors.New("refused")
	return true
}

// The connection to the slow node 3 is too busy for optional requests. A cluster of three has no fallback nodes.
func TestWriteUsesSlowReplicaOnlyIfAnotherFails(t *testing.T) {
	for _, tc := range []struct{ otherFails, isStarting bool }{{false, false}, {true, false}, {true, true}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 1, 2)
			refuses := map[unkai.NodeID]func(*replica.Call) bool{
				2: func(*replica.Call) bool { return tc.otherFails },
				3: func(call *replica.Call) bool { return call.Optional },
			}
			n := c.nodes[0]
			n.cfg.Slow = func(id unkai.NodeID) bool { return id == 3 }
			n.cfg.IsStarting = func() bool { return tc.isStarting }
			n.cfg.Remote = func(to unkai.NodeID) Peer { return refusingPeer{link{c, n, c.nodes[to-1]}, refuses[to]} }

			b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte("key"), Value: []byte("v")}}}
			n.Do(&b)
			if res := b.Results[0]; res.Status != unkai.OK {
				t.Fatalf("got %v: %v", res.Status, res.Err)
			}
			hasCopy := slices.Contains(c.siblings(t, c.nodes[2], "key"), "v")
			if hasCopy != tc.otherFails {
				t.Errorf("%+v: the slow node has the write: %v", tc, hasCopy)
			}
			if got := n.counters.underReplicated.Load(); got != 0 {
				t.Errorf("%+v: %d writes have fewer than W copies", tc, got)
			}
		})
	}
}
