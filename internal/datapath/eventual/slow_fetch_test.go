package eventual

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

func TestReadUsesSlowReplicaOnlyIfAnotherFails(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		others              faultyPeer
		slowDelay, wantTime time.Duration
	}{
		"healthy":          {faultyPeer{delay: ms}, time.Hour, ms},
		"rejection":        {faultyPeer{rejects: true}, 50 * ms, 50 * ms},
		"late rejection":   {faultyPeer{rejects: true, delay: ms}, 50 * ms, 51 * ms},
		"beyond peerGrace": {faultyPeer{rejects: true}, peerGrace + ms, peerGrace + ms},
		"timeout":          {faultyPeer{delay: time.Hour}, ms, peerGrace + ms},
	} {
		for _, slowIndex := range []int{1, 2} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 3, 1, 2)
					c.set(t, 0, "key", "old")
					n, _ := c.useFaultyPeers(slowIndex, tc.slowDelay, tc.others)
					c.partition(n.id)
					c.set(t, 0, "key", "new")
					c.partition()
					start := time.Now()
					if got := c.get(t, 0, "key"); got != "new" {
						t.Errorf("got %q, want the acknowledged write", got)
					}
					if got := time.Since(start); got != tc.wantTime {
						t.Errorf("the read took %v, want %v", got, tc.wantTime)
					}
				})
			})
		}
	}
}

// laggingPeer fences every fetch, because it has not adopted the coordinator's topology yet.
type laggingPeer struct{ Peer }

func (laggingPeer) Fetch(c *replica.Call) bool {
	c.Status = replica.Fenced
	c.Epoch--
	return true
}

// A topology change is not a second fault, so it must not cause the long wait for the stalled node 3.
func TestLaggingReplicaLimitsWaitForSlowReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 2)
		n := c.nodes[0]
		n.slowPeer = 3
		n.cfg.Remote = func(to kv.NodeID) Peer {
			peer := link{c, n, c.nodes[to-1]}
			if to == 2 {
				return laggingPeer{peer}
			}
			return faultyPeer{Peer: peer, delay: time.Hour}
		}
		start := time.Now()
		n.Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Get, Key: []byte("key")}}})
		if got := time.Since(start); got != peerGrace {
			t.Errorf("the read took %v, want %v", got, peerGrace)
		}
	})
}
