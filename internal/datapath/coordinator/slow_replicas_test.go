package coordinator_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// newFirstNode returns a new coordinator for node 1, whose replicas respond after the given delays.
func (c *cluster) newFirstNode(slow kv.NodeID, delays ...time.Duration) *coordinator.Coordinator {
	return c.Nodes[0].NewCoordinator(coordinator.Config{
		Local: slowReplica{Local: c.Nodes[0].Local, after: delays[0], isOwn: true},
		Remote: func(to kv.NodeID) coordinator.Replica {
			return slowReplica{Local: c.Nodes[to-1].Local, after: delays[to-1]}
		},
		Peers: peertest.Peers(clusterSize, func(id kv.NodeID) nodestate.Peer {
			if c.reportedStalled[id-1].Load() {
				return nodestate.Peer{State: nodestate.Stalled}
			}
			return nodestate.Peer{State: peertest.StateIf(id == slow, nodestate.Slow)}
		}),
	})
}

// writeWithoutFirstNode stores a key on nodes 2 and 3, at a ballot that node 1 has not seen.
func (c *cluster) writeWithoutFirstNode(key string) {
	top, ballot := c.Nodes[0].KnownTopology(), kv.MakeBallot(1<<40, 2)
	hash := top.Space().Hash([]byte(key))
	for _, e := range c.engines[1:3] {
		w := &store.Write{Hash: hash, Bucket: top.Space().Bucket(hash), Key: []byte(key), Callback: make(writeDone, 1)}
		w.Record = store.Record{Ballot: ballot, Promise: ballot.Heir(), Epoch: top.Route(w.Bucket).Epoch}
		w.Record.Item = kv.Item{Value: []byte("1"), CAS: uint64(ballot)}
		e.Write(w)
	}
}

// A node that takes its keys back proposes too low a ballot, which only its own replica accepts.
func TestReturningCoordinatorResolvesItsRejectedSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		c.writeWithoutFirstNode(key)
		node := c.newFirstNode(0, 5*time.Millisecond, time.Millisecond, time.Millisecond)
		if res := runOps(node, set(key, "new"), get(key)); res[0].Err != nil || formatResult(res[1]) != "ok new" {
			t.Errorf("got %s and %s", formatResult(res[0]), formatResult(res[1]))
		}
		time.Sleep(time.Second) // Let delayed messages arrive
	})
}

func TestDisagreementDoesNotWaitForSlowReplica(t *testing.T) {
	for _, newOp := range []func(string) kv.Op{get, incr} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 0)
			key := c.keyOfFirstNode()
			c.writeWithoutFirstNode(key)
			node := c.newFirstNode(3, time.Millisecond, time.Millisecond, time.Minute)
			if res, took := runTimed(node, newOp(key)); res[0].Status != kv.OK || took > 20*time.Millisecond {
				t.Errorf("got %s after %v", formatResult(res[0]), took)
			}
			time.Sleep(2 * time.Minute) // Let delayed messages arrive
		})
	}
}

func TestRoundsDoNotWaitForOwnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.noTimeouts = true
		key := c.keyOfFirstNode()
		c.engines[0].setManualSync(true)
		for _, op := range []kv.Op{set(key, "1"), incr(key), incr(key), {Kind: kv.Add, Key: []byte(key)}} {
			if res := runOps(c.Nodes[0].Coordinator, op)[0]; res.Err != nil {
				t.Errorf("%v: %v", op.Kind, res.Err)
			}
		}
		c.engines[0].syncWrites(nil)
		time.Sleep(time.Second) // Let delayed messages arrive
	})
}

// flushWithout starts an epoch that one node does not adopt, as if its disk hung.
func (c *cluster) flushWithout(t *testing.T, node kv.NodeID) {
	t.Helper()
	stale := c.Nodes[node-1].KnownTopology()
	c.flushAll(t)
	c.Nodes[node-1].OwnTopology.Store(stale)
}

func TestReadResolvesDisagreementBesideStaleReplica(t *testing.T) {
	for _, slow := range []kv.NodeID{0, 3} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 0)
			key := c.keyOfFirstNode()
			c.flushWithout(t, 3)
			c.writeWithoutFirstNode(key)
			node := c.newFirstNode(slow, 2*time.Millisecond, 2*time.Millisecond, time.Millisecond)
			if res := runOps(node, get(key))[0]; formatResult(res) != "ok 1" {
				t.Errorf("slow node %d: got %s, want the value", slow, formatResult(res))
			}
			time.Sleep(time.Second) // Let delayed messages arrive
		})
	}
}

func TestStalledNodeIgnoresNoRedirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		op := get(c.keyOfFirstNode())
		op.NoRedirect = true
		c.reportedStalled[0].Store(true)
		c.flushWithout(t, 1)
		node := c.newFirstNode(1, time.Millisecond, time.Millisecond, time.Millisecond)
		if res := runOps(node, op)[0]; !errors.Is(res.Err, coordinator.ErrNeedsCoordinator) {
			t.Errorf("got %v, want a redirect", res.Err)
		}
		time.Sleep(time.Second) // Let delayed messages arrive
	})
}

// The router retries ErrTooFewReplicas on another node, whose topology may be current.
func TestStaleCoordinatorReportsTooFewReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.flushWithout(t, 1)
		node := c.newFirstNode(0, time.Millisecond, time.Millisecond, time.Millisecond)
		if res := runOps(node, incr(c.keyOfFirstNode()))[0]; res.Status != kv.Failed || !errors.Is(res.Err, coordinator.ErrTooFewReplicas) {
			t.Errorf("got %v, want too few replicas", res.Err)
		}
		time.Sleep(time.Second) // Let delayed messages arrive
	})
}

func TestDeleteUsesReservedSpaceBesideStalledReplica(t *testing.T) {
	withFullCluster(t, func(t *testing.T, c *cluster, key string) {
		c.reportedStalled[2].Store(true)
		c.flushWithout(t, 3)
		c.expectResult(t, 0, set(key, "new"), "ok")
		c.engines[1].setFull(true, true)
		c.expectReadAndDelete(t, key, "ok new")
	})
}

func TestWriteThatNeedsStalledReplicaIsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		c.setNamespaceW(t, key, 3)
		c.reportedStalled[2].Store(true)
		node := c.newFirstNode(3, time.Millisecond, time.Millisecond, time.Minute)
		if res := runOps(node, set(key, "v"))[0]; res.Status != kv.Failed || !errors.Is(res.Err, coordinator.ErrTooFewReplicas) {
			t.Errorf("got %s, want too few replicas", formatResult(res))
		}
		time.Sleep(2 * time.Minute) // Let delayed messages arrive
	})
}

// refusingReplica fails the requests that refuses selects, without executing them.
type refusingReplica struct {
	coordinator.Replica
	refuses func(*replica.Call) bool
}

func (r refusingReplica) Read(c *replica.Call) bool    { return r.refuse(c) || r.Replica.Read(c) }
func (r refusingReplica) Prepare(c *replica.Call) bool { return r.refuse(c) || r.Replica.Prepare(c) }
func (r refusingReplica) Accept(c *replica.Call) bool  { return r.refuse(c) || r.Replica.Accept(c) }

func (r refusingReplica) refuse(c *replica.Call) bool {
	if !r.refuses(c) {
		return false
	}
	c.Status = replica.Failed
	c.Err = errors.New("refused")
	return true
}

// newNodeWithRefusals returns a new coordinator for node 1. Node 2 refuses the selected requests. Node 3 is slow,
// responds after the delay, and has a connection that is too busy for optional requests.
func (c *cluster) newNodeWithRefusals(delay time.Duration, node2Refuses func(*replica.Call) bool) *coordinator.Coordinator {
	replicas := map[kv.NodeID]coordinator.Replica{
		2: refusingReplica{slowReplica{Local: c.Nodes[1].Local, after: time.Millisecond}, node2Refuses},
		3: refusingReplica{
			slowReplica{Local: c.Nodes[2].Local, after: delay}, func(call *replica.Call) bool { return call.Optional },
		},
	}
	return c.Nodes[0].NewCoordinator(coordinator.Config{
		Remote: func(to kv.NodeID) coordinator.Replica { return replicas[to] },
		Peers:  peertest.PeersWith(clusterSize, nodestate.Slow, func(id kv.NodeID) bool { return id == 3 }),
	})
}

// During a rolling restart, node 2 is connected but still opens its store, and node 3 is still slow.
func TestRoundUsesSlowReplicaIfAnotherFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		node := c.newNodeWithRefusals(50*time.Millisecond, func(*replica.Call) bool { return true })
		for _, op := range []kv.Op{set(key, "1"), incr(key), {Kind: kv.Touch, Key: []byte(key)}, incr(key)} {
			if res := runOps(node, op)[0]; res.Status != kv.OK {
				t.Errorf("%v: got %s", op.Kind, formatResult(res))
			}
		}
		if got := formatResult(runOps(node, get(key))[0]); got != "ok 3" {
			t.Errorf("got %s, want each increment once", got)
		}
	})
}

// Node 2 fails once and then reports a conflict. Another try with it is faster than the response of node 3.
func TestConflictAfterFailureDoesNotWaitForSlowReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		c.writeWithoutFirstNode(key)
		var hasFailed atomic.Bool
		node := c.newNodeWithRefusals(time.Minute, func(call *replica.Call) bool {
			isWrite := call.Ballot != 0
			return isWrite && !hasFailed.Swap(true)
		})
		if res, took := runTimed(node, incr(key)); res[0].Status != kv.OK || took > 100*time.Millisecond {
			t.Errorf("got %s after %v", formatResult(res[0]), took)
		}
		time.Sleep(2 * time.Minute) // Let delayed messages arrive
	})
}

func TestDeleteUsesReservedSpaceBesideBusySlowReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		node := c.newNodeWithRefusals(time.Minute, func(*replica.Call) bool { return false })
		c.writeWithoutFirstNode(key) // The delete then needs a prepare
		c.engines[1].setFull(true, true)
		if res := runOps(node, kv.Op{Kind: kv.Delete, Key: []byte(key)})[0]; res.Status != kv.OK {
			t.Errorf("delete: got %s", formatResult(res))
		}
		time.Sleep(2 * time.Minute) // Let delayed messages arrive
	})
}

// The other replicas need three times the timeout for each request.
func TestWriteWaitsLongerForBusyReplicas(t *testing.T) {
	for others, isStored := range map[nodestate.Peer]bool{
		{}:                                  false,
		{Busy: true}:                        true,
		{State: nodestate.Slow, Busy: true}: true,
		{State: nodestate.Stalled}:          false,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 0)
			node := c.Nodes[0].NewCoordinator(coordinator.Config{
				Remote: func(to kv.NodeID) coordinator.Replica {
					return slowReplica{Local: c.Nodes[to-1].Local, after: 3 * time.Second}
				},
				Peers: peertest.Peers(clusterSize, func(id kv.NodeID) nodestate.Peer {
					if id == 1 {
						return nodestate.Peer{}
					}
					return others
				}),
			})
			if res := runOps(node, set(c.keyOfFirstNode(), "v"))[0]; (res.Status == kv.OK) != isStored {
				t.Errorf("beside %+v: got %s", others, formatResult(res))
			}
			time.Sleep(time.Minute) // Let delayed messages arrive
		})
	}
}
