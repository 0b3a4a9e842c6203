package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

func addOp(key string) kv.Op {
	return kv.Op{Kind: kv.Add, Key: []byte(key), Value: []byte("v")}
}

// raiseMinBallots acts like a purge of recent tombstones on some nodes.
func (c *cluster) raiseMinBallots(t *testing.T, key string, nodes ...int) {
	bucket := c.Nodes[0].KnownTopology().LocateKey([]byte(key), new(kv.Placement)).Bucket
	for _, i := range nodes {
		if err := c.Nodes[i].Local.RaiseMinBallot(bucket, kv.MakeBallot(1<<30, 2)); err != nil {
			t.Error(err)
		}
	}
}

// A purge overtakes a write on any set of replicas, at any moment.
func TestPurgeLeavesNoNewKeyInDoubt(t *testing.T) {
	for _, purged := range [][]int{{0, 1, 2}, {0, 1}, {0, 2}, {1, 2}} {
		for delay := time.Duration(0); delay < 100*time.Millisecond; delay += 10 * time.Millisecond {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, 0)
				c.noTimeouts = true
				c.syncDelay = 15 * time.Millisecond // A purge can follow the last promise
				c.extraDelay = [clusterSize]time.Duration{1: 20 * time.Millisecond, 2: 60 * time.Millisecond}
				key := c.keyOfFirstNode()
				time.AfterFunc(delay, func() { c.raiseMinBallots(t, key, purged...) })
				b := kv.Batch{Ops: []kv.Op{addOp(key)}}
				if c.Nodes[0].Coordinator.Do(&b); b.Results[0].Status != kv.OK {
					t.Errorf("purge on %v after %v: got %+v", purged, delay, b.Results[0])
				}
				time.Sleep(time.Second)
			})
		}
	}
}

// Purges of other keys make two replicas reject a write. The third accepts it, and then stops.
func TestPurgeAndShutdownLeaveNoNewKeyInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.noTimeouts = true
		c.extraDelay = [clusterSize]time.Duration{1: 20 * time.Millisecond, 2: 20 * time.Millisecond}
		key := c.keyOfFirstNode()
		time.AfterFunc(10*time.Millisecond, func() {
			c.raiseMinBallots(t, key, 0, 2)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.cut[0][1] = true
		})
		if res := runOps(c.Nodes[0].Coordinator, addOp(key))[0]; res.Status != kv.OK {
			t.Errorf("got status %d: %v", res.Status, res.Err)
		}
		time.Sleep(time.Second)
	})
}

func TestRestartedReplicaSoonAcceptsNewKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.noTimeouts = true
		c.Nodes[2].Local = replica.New(c.engines[2], 3, c.Nodes[2].View)
		c.Nodes[2].Local.EnableVolatilePromises(1<<30, c.Nodes[2].Coordinator.IsReserved)
		for i, key := range []string{"below the ceiling", "above it"} {
			c.mustRun(t, 0, addOp(key))
			if got := c.engines[2].writes; (got > 0) != (i > 0) {
				t.Errorf("after the key %q, the replica has written %d records", key, got)
			}
		}
	})
}

// A replica that has nearly run out of ballots must not use up those of the other nodes.
func TestCeilingNearEndOfBallotsIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.noTimeouts = true
		c.Nodes[2].Local = replica.New(c.engines[2], 3, c.Nodes[2].View)
		c.Nodes[2].Local.EnableVolatilePromises(register.MaxSharedCounter, c.Nodes[2].Coordinator.IsReserved)
		c.extraDelay[2] = 100 * time.Millisecond
		for _, key := range []string{"first", "second"} {
			if cas := c.mustRun(t, 0, addOp(key))[0].Item.CAS; kv.Ballot(cas).Counter() > register.MaxSharedCounter {
				t.Errorf("the %s key has the ballot %v", key, kv.Ballot(cas))
			}
		}
	})
}

// The caller reuses a batch after its timeout, while the offer is still in flight.
func TestLateOfferLeavesItsBatchAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.noTimeouts = true
		c.extraDelay[1] = 100 * time.Millisecond
		c.cut[0][2] = true
		impatient := c.Nodes[0].NewCoordinator(coordinator.Config{
			Remote:  func(to kv.NodeID) coordinator.Replica { return &remote{c, 0, int(to) - 1} },
			Timeout: 50 * time.Millisecond,
		})
		c.Nodes[0].Local.EnableVolatilePromises(0, impatient.IsReserved)
		key := c.keyOfFirstNode()
		b := kv.Batch{Ops: []kv.Op{addOp(key)}}
		if impatient.Do(&b); b.Results[0].Status != kv.InDoubt {
			t.Fatalf("got %+v, want a write in doubt", b.Results[0])
		}
		b.Results[0] = kv.Result{}
		c.raiseMinBallots(t, key, 0) // The local accept fails
		if time.Sleep(time.Minute); b.Results[0].Status != kv.Unanswered {
			t.Errorf("the round has written the result %+v", b.Results[0])
		}
	})
}
