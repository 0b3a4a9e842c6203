package repair_test

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/test/peertest"
)

// tombstone stores a tombstone with ballot 5 on the given nodes, and returns it.
func (c *cluster) tombstone(t *testing.T, key string, ids ...kv.NodeID) sweep.Tombstone {
	t.Helper()
	c.store(t, key, "", 5, ids...)
	call := c.NewCall(key)
	return sweep.Tombstone{Hash: call.Hash, Key: call.Key, Ballot: 5, Epoch: call.Epoch}
}

// The first replica that blocks a purge is the blocker. BlockedByLaterRecord means that no replica has an older
// record, so any other reason replaces it.
func TestCanPurgeCombinesResponses(t *testing.T) {
	responses := []struct {
		body []byte
		err  error
		want sweep.BlockReason
	}{
		{[]byte{0, 1}, nil, sweep.NotBlocked},
		{[]byte{0, 2}, nil, sweep.BlockedByLaterRecord},
		{[]byte{0, 0}, nil, sweep.BlockedByStaleReplica},
		{[]byte{0, 9}, nil, sweep.BlockedByStaleReplica},
		{[]byte{0, 1}, errInjected, sweep.BlockedByUnresponsive},
		{[]byte{byte(bucketrpc.StatusFenced), 1}, nil, sweep.BlockedByUnresponsive},
		{[]byte{0, 1, 1}, nil, sweep.BlockedByUnresponsive},
		{nil, nil, sweep.BlockedByUnresponsive},
	}
	c, n := newLedCluster(t)
	tombstones := []sweep.Tombstone{c.tombstone(t, c.keyInLeaf(0, 0), 1)}
	var selected [4]int // By node
	intercept(n, func(x *exchange) {
		if x.to == 1 {
			t.Error("node 1 has called itself")
		}
		x.response, x.err = responses[selected[x.to]].body, responses[selected[x.to]].err
	})
	for selected[2] = range responses {
		for selected[3] = range responses {
			second, third := responses[selected[2]].want, responses[selected[3]].want
			want := sweep.PurgeBlocker{Reason: second, Node: 2}
			switch {
			case second == sweep.NotBlocked && third == sweep.NotBlocked:
				want.Node = 0
			case second == sweep.NotBlocked, second == sweep.BlockedByLaterRecord && third != sweep.NotBlocked:
				want = sweep.PurgeBlocker{Reason: third, Node: 3}
			}
			if got := n.CanPurge(t.Context(), 0, tombstones); got[0] != want {
				t.Errorf("responses %v: got %+v, want %+v", selected[2:], got[0], want)
			}
		}
	}
}

func TestCanPurgeNeedsStableReachableReplicas(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*cluster)
		want   sweep.PurgeBlocker
	}{
		"healthy": {change: func(*cluster) {}},
		"this node is stalled": {change: func(c *cluster) {
			c.Nodes[0].Describe = func(id kv.NodeID) nodestate.Peer {
				return nodestate.Peer{State: peertest.StateIf(id == 1, nodestate.Stalled)}
			}
		}},
		"replica is down": {
			func(c *cluster) { c.Nodes[2].Unreachable.Store(true) },
			sweep.PurgeBlocker{Reason: sweep.BlockedByUnreachable, Node: 3},
		},
		"replica is lost": {
			func(c *cluster) { c.setReplicas(t, 1, 2, lostSeat) },
			sweep.PurgeBlocker{Reason: sweep.BlockedByLostReplica},
		},
		"not a replica": {
			func(c *cluster) { c.setReplicas(t, 2, 3) },
			sweep.PurgeBlocker{Reason: sweep.BlockedByMigration},
		},
		"leaving replica": {
			func(c *cluster) {
				c.setReplicaSet(t, topology.ReplicaSet{Replicas: []kv.Seat{1, 2}, Leaving: []kv.Seat{1, 3}})
			},
			sweep.PurgeBlocker{Reason: sweep.BlockedByMigration},
		},
		"new epoch during the check": {
			func(c *cluster) {
				c.setReplicas(t, 1, 2)
				intercept(c.Nodes[0], func(*exchange) { c.setReplicas(t, 1, 2) })
			},
			sweep.PurgeBlocker{Reason: sweep.BlockedByMigration},
		},
	} {
		c, n := newLedCluster(t)
		tombstone := c.tombstone(t, c.keyInLeaf(0, 0), 1, 2, 3)
		var announced []uint64
		n.Local.WatchPurges(func(hash uint64) { announced = append(announced, hash) })
		tc.change(c)
		got := n.CanPurge(t.Context(), 0, []sweep.Tombstone{tombstone})[0]
		if got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
		if got.Reason == sweep.NotBlocked && !slices.Contains(announced, tombstone.Hash) {
			t.Errorf("%s: the local coordinator was not notified of the purge", name)
		}
	}
}

func TestLaterRecordBlocksPurge(t *testing.T) {
	c, n := newLedCluster(t)
	c.setReplicas(t, 1, 2)
	later, stale := c.keyInLeaf(0, 0), c.keyInLeaf(0, 1)
	c.store(t, later, "v", 9, 2)
	c.store(t, stale, "v", 4, 2)
	var first []byte
	intercept(n, func(x *exchange) {
		if first == nil {
			first = slices.Clone(x.response)
		}
	})
	got := n.CanPurge(t.Context(), 0, []sweep.Tombstone{c.tombstone(t, later, 1), c.tombstone(t, stale, 1)})
	if !slices.Equal(first, []byte{0, 2, 0}) || got[0].Node != 2 || got[1].Node != 2 {
		t.Errorf("got response %x and blockers %+v", first, got)
	}
}

// A response after a failed request would be attributed to the wrong tombstones.
func TestCanPurgeStopsAtFailedRequest(t *testing.T) {
	c, n := newLedCluster(t)
	c.setReplicas(t, 1, 2)
	tombstones := slices.Repeat([]sweep.Tombstone{c.tombstone(t, c.keyInLeaf(0, 0), 1, 2)}, 2*repair.MaxKeys+1)
	requests := 0
	intercept(n, func(x *exchange) {
		if requests++; requests == 2 {
			x.err = errInjected
		}
	})
	for i, got := range n.CanPurge(t.Context(), 0, tombstones) {
		if (got.Reason == sweep.NotBlocked) != (i < repair.MaxKeys) {
			t.Fatalf("tombstone %d has blocker %+v", i, got)
		}
	}
}

func TestPurgeOnPeersNeedsCurrentEpoch(t *testing.T) {
	for _, tc := range []struct {
		isStale      bool
		wantRequests int64
	}{{true, 0}, {false, 2}} {
		c, n := newLedCluster(t)
		tombstone := c.tombstone(t, c.keyInLeaf(0, 0), 1, 2, 3)
		if tc.isStale {
			c.setReplicas(t, 1, 2, 3)
		}
		n.PurgeOnPeers(t.Context(), 0, tombstone.Epoch, []sweep.Tombstone{tombstone})
		if got := c.Requests.Load(); got != tc.wantRequests {
			t.Errorf("%+v: got %d requests", tc, got)
		}
		c.wantTombstones(t, 1, count(tc.wantRequests == 0), count(tc.wantRequests == 0))
	}
}
