package coordinator_test

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/handover"
	"unkai/internal/peer"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/peertest"
	"unkai/internal/test/testenv"
)

// A hot key repeatedly changes coordinators while writes are in flight. No node crashes and no
// message is lost, so the coordinators take turns, and each write succeeds once.
func TestFailoverLeavesNoDoubt(t *testing.T) {
	testenv.SkipIfShort(t)
	const clients = 6
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0)
			c.noTimeouts = true
			c.takeTurns()
			key := c.keyOfFirstNode()
			var current atomic.Int64
			var stop atomic.Bool
			var acknowledged atomic.Int64
			ended := make(chan bool)
			for client := range clients {
				go func() {
					for n := client; !stop.Load(); n++ {
						node, ops := c.Nodes[current.Load()].Coordinator, []kv.Op{incr(key)}
						if n%4 == 0 {
							ops = append(ops, set(key+"'", strconv.Itoa(n)), kv.Op{Kind: kv.Touch, Key: []byte(key + "'")})
						}
						for i, res := range runOps(node, ops...) {
							if res.Status != kv.OK {
								t.Errorf("%v: status %d, %v", ops[i].Kind, res.Status, res.Err)
							} else if i == 0 {
								acknowledged.Add(1)
							}
						}
					}
					ended <- true
				}()
			}
			for n := range int64(30) {
				time.Sleep(200 * time.Millisecond)
				current.Store((n + 1) % 3)
			}
			stop.Store(true)
			for range clients {
				<-ended
			}
			value, err := strconv.ParseInt(string(runOps(c.Nodes[0].Coordinator, get(key))[0].Item.Value), 10, 64)
			if err != nil || value != acknowledged.Load() {
				t.Errorf("%d increments were acknowledged, but the counter is %d: %v", acknowledged.Load(), value, err)
			}
			time.Sleep(10 * time.Second) // Let delayed messages arrive
		})
	}
}

// A node takes its turn back before the last coordinator's messages have reached it. The permit's counter must keep
// it from using its old promise, because those messages would then hide what became of the proposal.
func TestReturningTurnLeavesNoDoubt(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.turns = newTurnTables(c.Nodes)
		for i := range c.Nodes {
			c.startCoordinator(i)
		}
		c.run(0, incr(key))
		c.setScript(func(m message) fate {
			switch {
			case m.from == 1 && m.to == 0:
				return fate{requestDelay: 30 * time.Millisecond}
			case m.from == 0 && m.to != 0:
				return fate{responseDelay: 50 * time.Millisecond}
			}
			return fate{}
		})
		c.run(1, incr(key))
		if res := c.run(0, incr(key)); res.Status != kv.OK || res.Number != 13 {
			t.Errorf("got %s and the number %d, want 13", formatResult(res), res.Number)
		}
	})
}

// newTurnTables returns the handover of nodes that are a millisecond apart.
func newTurnTables(nodes []*nodetest.Node) []*handover.Table {
	tables := make([]*handover.Table, len(nodes))
	for i := range tables {
		self := kv.NodeID(i + 1)
		network := &peertest.Network{Nodes: map[kv.NodeID]*peertest.Node{}}
		for j := range tables {
			network.Nodes[kv.NodeID(j+1)] = &peertest.Node{Delay: time.Millisecond, Serve: func(req *peer.Request) {
				req.From = self
				tables[j].Serve(req)
			}}
		}
		tables[i] = handover.New(handover.Config{
			Self:     self,
			Network:  network,
			Topology: nodes[i].View,
			Timeout:  time.Second / 3,
		})
	}
	return tables
}

// takeTurns gives the first three nodes new coordinators, with a handover between them.
func (c *cluster) takeTurns() {
	for i, turns := range newTurnTables(c.Nodes[:3]) {
		c.Nodes[i].Coordinator = c.Nodes[i].NewCoordinator(coordinator.Config{
			Remote: func(to kv.NodeID) coordinator.Replica { return &remote{c, i, int(to) - 1} },
			Turns:  turns,
		})
		c.Nodes[i].Local.EnableVolatilePromises(0, c.Nodes[i].Coordinator.IsReserved)
	}
}
