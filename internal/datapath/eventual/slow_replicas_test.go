package eventual

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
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
			refuses := map[kv.NodeID]func(*replica.Call) bool{
				2: func(*replica.Call) bool { return tc.otherFails },
				3: func(call *replica.Call) bool { return call.Optional },
			}
			n := c.nodes[0]
			n.slowPeer = 3
			n.cfg.IsStarting = func() bool { return tc.isStarting }
			n.cfg.Remote = func(to kv.NodeID) Peer { return refusingPeer{link{c, n, c.nodes[to-1]}, refuses[to]} }

			b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("key"), Value: []byte("v")}}}
			n.Do(&b)
			if res := b.Results[0]; res.Status != kv.OK {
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

// faultyPeer responds after delay. If rejects is set, it fails every request, as a starting node does.
type faultyPeer struct {
	Peer
	rejects bool
	delay   time.Duration
}

func (p faultyPeer) Merge(c *replica.Call) bool { return p.respond(c, p.Peer.Merge) }
func (p faultyPeer) Fetch(c *replica.Call) bool { return p.respond(c, p.Peer.Fetch) }

// respond also drops optional requests, as a busy connection does.
func (p faultyPeer) respond(c *replica.Call, execute func(*replica.Call) bool) bool {
	if p.rejects || c.Optional {
		c.Status = replica.Failed
		c.Err = errors.New("rejected")
	} else {
		execute(c)
	}
	if p.delay == 0 {
		return true
	}
	time.AfterFunc(p.delay, func() { c.Done.OnCallDone(c) })
	return false
}

// useFaultyPeers returns the first replica of "key", and marks the replica at slowIndex as slow there. All
// remaining nodes behave like others.
func (c *cluster) useFaultyPeers(slowIndex int, slowDelay time.Duration, others faultyPeer) (first, slow *node) {
	space := c.top.Space()
	members := c.top.Route(space.Bucket(space.Hash([]byte("key")))).Members
	first = c.nodes[members[0]-1]
	slow = c.nodes[members[slowIndex]-1]
	first.slowPeer = slow.id
	first.cfg.Remote = func(to kv.NodeID) Peer {
		p := others
		if to == slow.id {
			p = faultyPeer{delay: slowDelay}
		}
		p.Peer = link{c, first, c.nodes[to-1]}
		return p
	}
	return first, slow
}

// The fallback node of this cluster fails whenever the other replica does.
func TestDroppedMergeIsRepeatedOnceQuorumNeedsIt(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		others              faultyPeer
		isStarting          bool
		slowDelay, wantTime time.Duration
	}{
		"healthy":         {others: faultyPeer{delay: ms}, wantTime: ms},
		"rejection":       {others: faultyPeer{rejects: true}},
		"late rejection":  {others: faultyPeer{rejects: true, delay: ms}, wantTime: ms},
		"late drop":       {others: faultyPeer{rejects: true}, slowDelay: ms, wantTime: 2 * ms},
		"during start-up": {others: faultyPeer{rejects: true}, isStarting: true},
		"timeout":         {others: faultyPeer{rejects: true, delay: time.Hour}, wantTime: peerGrace},
	} {
		for _, slowIndex := range []int{1, 2} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 4, 1, 2)
					c.repair(t, 0, nil) // The write needs no fetch
					n, slow := c.useFaultyPeers(slowIndex, tc.slowDelay, tc.others)
					n.cfg.IsStarting = func() bool { return tc.isStarting }
					start := time.Now()
					c.set(t, 0, "key", "v")
					if got := time.Since(start); got != tc.wantTime {
						t.Errorf("the write took %v, want %v", got, tc.wantTime)
					}
					if got := n.Stats().Hinted; got > 0 && tc.wantTime < peerGrace {
						t.Errorf("the write has sent %d hints before the slow replica could respond", got)
					}
					hasCopy := slices.Contains(c.siblings(t, slow, "key"), "v")
					if hasCopy != tc.others.rejects {
						t.Errorf("the slow node has the write: %v", hasCopy)
					}
				})
			})
		}
	}
}
