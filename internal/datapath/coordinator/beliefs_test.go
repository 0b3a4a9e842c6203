package coordinator_test

import (
	"errors"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// A rival could leave a blind write in doubt, so a set prepares first if another node may coordinate its key.
func TestSetPreparesOnlyIfItMayHaveRival(t *testing.T) {
	withoutPermits := func(cfg *coordinator.Config) {
		cfg.Turns = handover.New(handover.Config{
			Self: cfg.Self, Network: new(peertest.Network), Topology: cfg.Topology, Timeout: time.Second,
		})
	}
	for _, tc := range []struct {
		name     string
		self     kv.NodeID
		lastSeat kv.Seat // Of the node that has written the key
		option   option
		prepares bool
	}{
		{"new key", 1, 0, withPeers(), false},
		{"own value", 1, 1, withPeers(), false},
		{"value of another node", 1, 3, withPeers(), false},
		{"slow primary", 1, 0, withPeers(slowPeer), true},
		{"contested turn", 1, 0, withoutPermits, true},
		{"fallback", 2, 0, withPeers(), true},
		{"fallback for a dead primary", 2, 0, withPeers(downPeer), false},
	} {
		withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
			if ballot := kv.MakeBallot(kv.Stride, tc.lastSeat); tc.lastSeat != 0 {
				c.engines[0].records[key] = store.Record{Ballot: ballot, Promise: ballot, Epoch: 1, Tombstone: true}
			}
			node := c.newNode(tc.self, noDelay, tc.option)
			res := runOps(node, set(key, "v"))[0]
			if res.Status != kv.OK || (node.Stats().Prepared > 0) != tc.prepares {
				t.Errorf("%s: got %s and %+v", tc.name, formatResult(res), node.Stats())
			}
		})
	}
}

// The primary returns at once, and has missed the write of a node that has coordinated the key in its place.
func TestPrimaryOutbidsItsFallback(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		fallback := c.newNode(2, func(to kv.NodeID, _ callKind, call *replica.Call) time.Duration {
			if to == 1 {
				call.Status, call.Err = replica.Failed, errLost
			}
			return 0
		}, withPeers(downPeer))
		runOps(fallback, set(key, "1"))
		primary := c.newNode(1, noDelay)
		if res := runOps(primary, set(key, "2"))[0]; res.Status != kv.OK || primary.Stats().Retried > 0 {
			t.Errorf("got %s and %+v", formatResult(res), primary.Stats())
		}
	})
}

// A rejection raises the ballots of other keys only if it is for a ceiling that leaves enough ballots.
func TestOnlyCeilingRaisesBallotsOfOtherKeys(t *testing.T) {
	for promised, want := range map[kv.Ballot]bool{
		kv.MakeBallot(register.MaxSharedCounter, 0):   true,
		kv.MakeBallot(register.MaxSharedCounter+1, 0): false,
		kv.MakeBallot(1<<30, 3):                       false,
	} {
		withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
			node := c.newNode(1, func(to kv.NodeID, _ callKind, call *replica.Call) time.Duration {
				if to == 3 {
					call.Status, call.HighestBallot = replica.Rejected, promised
				}
				return 0
			})
			res := runOps(node, set(key, "v"), set("other", "v"))[1]
			if ballot := kv.Ballot(res.Item.CAS); res.Status != kv.OK || (ballot > promised) != want {
				t.Errorf("after a rejection for %v: got %s with the ballot %v", promised, formatResult(res), ballot)
			}
		})
	}
}

// An offer counts the local replica as a promise. This one has restarted, and refuses to promise a low ballot.
func TestOfferNeedsLocalPromise(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, noDelay)
		c.Nodes[0].Local.EnableVolatilePromises(1<<30, node.IsReserved)
		if res := runOps(node, addOp(key))[0]; res.Status != kv.OK || node.Stats().Prepared == 0 {
			t.Errorf("got %s and %+v, want a prepare", formatResult(res), node.Stats())
		}
	})
}

// A node that stops hands over its keys. The next coordinator learns of its ballots, and the router tries that one.
func TestStoppingNodeHandsOverItsKeys(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		tables := newTurnTables(c.Nodes[:3])
		newNode := func(id kv.NodeID) *coordinator.Coordinator {
			return c.newNode(id, noDelay, func(cfg *coordinator.Config) { cfg.Turns = tables[id-1] })
		}
		first := newNode(1)
		promised := kv.Ballot(runOps(first, set(key, "1"))[0].Item.CAS).Heir()
		tables[0].Close(t.Context())
		res := runOps(first, incr(key))[0]
		if res.Status != kv.Failed || !errors.Is(res.Err, coordinator.ErrTooFewReplicas) ||
			!errors.Is(res.Err, handover.ErrClosed) {
			t.Errorf("on the stopping node: got %s", formatResult(res))
		}
		res = runOps(newNode(2), incr(key))[0]
		bucket := c.Nodes[0].KnownTopology().LocateKey([]byte(key), new(kv.Placement)).Bucket
		if got := tables[1].PeerCounter(bucket); res.Number != 2 || got < promised.Counter() {
			t.Errorf("the next node returned %d, and knows of the counter %d; want %d",
				res.Number, got, promised.Counter())
		}
	})
}
