package coordinator_test

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// The error names the first specific cause. Unless the disks are full, it lets the router try another node.
func TestErrorDescribesFailureOfReplicas(t *testing.T) {
	type response struct {
		status replica.Status
		err    error
	}
	unreachable, lost := response{replica.Failed, coordinator.ErrTooFewReplicas}, response{replica.Unknown, errLost}
	corrupt, full := response{replica.Failed, store.ErrCorrupt}, response{replica.Failed, store.ErrFull}
	for _, tc := range []struct {
		responses [2]response
		want      error
	}{
		{[2]response{unreachable, corrupt}, store.ErrCorrupt},
		{[2]response{corrupt, lost}, store.ErrCorrupt},
		{[2]response{lost, corrupt}, errLost},
		{[2]response{full, full}, store.ErrFull},
	} {
		withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
			node := c.newNode(1, func(to kv.NodeID, _ callKind, call *replica.Call) time.Duration {
				if to > 1 {
					call.Status, call.Err = tc.responses[to-2].status, tc.responses[to-2].err
				}
				return 0
			}, withPeers(healthyPeer, healthyPeer, downPeer))
			res := runOps(node, incr(key))[0]
			triesElsewhere := errors.Is(res.Err, coordinator.ErrTooFewReplicas)
			if res.Status != kv.Failed || !errors.Is(res.Err, tc.want) ||
				triesElsewhere == errors.Is(tc.want, store.ErrFull) {
				t.Errorf("%v: got %s", tc.responses, formatResult(res))
			}
		})
	}
}

func TestExpirationCountsOnlyOnceItIsStored(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, noDelay)
		runOps(node, set(key, "v"), touch(key, 1))
		c.engines[0].rejectWrites(store.ErrBusy, 1)
		if results := runOps(node, get(key), get(key)); results[0].Err == nil || node.Stats().Expired != 1 {
			t.Errorf("got %+v and %+v", results, node.Stats())
		}
	})
}

func TestNodeWithoutConnectionsHasTooFewReplicas(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, noDelay, func(cfg *coordinator.Config) { cfg.Remote = nil })
		if res := runOps(node, get(key))[0]; !errors.Is(res.Err, coordinator.ErrTooFewReplicas) {
			t.Errorf("got %s", formatResult(res))
		}
	})
}

// The other replicas are in another epoch for 10 ms. A round waits for that, unless they are behind and stalled.
// Only a replica that is ahead has a topology to fetch.
func TestReplicasInOtherEpochs(t *testing.T) {
	for _, others := range []nodestate.Peer{healthyPeer, stalledPeer} {
		for lead := -1; lead <= 1; lead++ {
			withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
				start := time.Now()
				var notified []kv.NodeID
				node := c.newNode(1, func(to kv.NodeID, _ callKind, call *replica.Call) time.Duration {
					if to > 1 && time.Since(start) < 10*ms {
						call.Status, call.Epoch = replica.Fenced, kv.Epoch(int(call.Epoch)+lead)
					}
					return 0
				}, withPeers(healthyPeer, others, others), func(cfg *coordinator.Config) {
					cfg.OnNewerTopology = func(id kv.NodeID) { notified = append(notified, id) }
				})
				runOps(c.newNode(1, noDelay), set(key, "1"))
				res := runOps(node, addOp(key))[0]
				givesUp := others == stalledPeer && lead < 0
				if errors.Is(res.Err, coordinator.ErrTooFewReplicas) != givesUp ||
					slices.Contains(notified, 2) != (lead > 0) {
					t.Errorf("%v replicas %d epochs ahead: got %s, notified of %v",
						others.State, lead, formatResult(res), notified)
				}
			})
		}
	}
}

// A round retries for one timeout, even if its batch may wait longer.
func TestRoundStopsRetryingAtItsDeadline(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		c.flushWithout(t, 1)
		node := c.newNode(1, delayRemote(300*ms), withPeers(healthyPeer, busyPeer, busyPeer))
		res, took := runTimed(node, incr(key))
		if !errors.Is(res[0].Err, coordinator.ErrTooFewReplicas) || took < time.Second || took > 2*time.Second {
			t.Errorf("got %s after %v", formatResult(res[0]), took)
		}
	})
}

// Full replicas cannot store a value that grows, so the coordinator refuses it. They may have space for any other.
func TestOnlyGrowthIsRefusedInAdvance(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		runOps(c.newNode(1, noDelay), set(key, "old"))
		node := c.newNode(1, noDelay, withPeers(healthyPeer, fullPeer, fullPeer))
		results := runOps(node, set(key, "longer"), set(key, "new"), deleteOp(key), set(key, ""))
		for i, isRefused := range []bool{true, false, false, true} {
			res := results[i]
			if errors.Is(res.Err, store.ErrFull) != isRefused || (res.Status == kv.OK) == isRefused {
				t.Errorf("operation %d: got %s", i, formatResult(res))
			}
		}
	})
}

// An add is lost, and purges raise the minimum ballots above it. It may have been chosen, deleted and purged only if
// the local replica has agreed to a purge of its key since the round began.
func TestOnlyPurgeOfItsKeyLeavesAttemptInDoubt(t *testing.T) {
	for _, tc := range []struct {
		name      string
		at        time.Duration
		otherHash uint64
		want      kv.Status
	}{
		{"during the previous round", 5 * ms, 0, kv.OK},
		{"during the round", 15 * ms, 0, kv.InDoubt},
		{"of another key", 15 * ms, 1 << 40, kv.OK},
	} {
		withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
			start := time.Now()
			node := c.newNode(1, func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration {
				if kind == acceptCall && time.Since(start) < 20*ms {
					call.Status, call.Err = replica.Unknown, errLost
				}
				return delayRemote(10*ms)(to, kind, call)
			})
			purge := &sweep.Tombstone{Hash: c.Nodes[0].KnownTopology().Space().Hash([]byte(key)) ^ tc.otherHash}
			time.AfterFunc(tc.at, func() { c.Nodes[0].Local.AnnouncePurge(purge) })
			time.AfterFunc(16*ms, func() { c.raiseMinBallots(t, key, 0, 1, 2) })
			if res := runOps(node, deleteOp(key), addOp(key))[1]; res.Status != tc.want {
				t.Errorf("a purge %s: got %s", tc.name, formatResult(res))
			}
		})
	}
}

// A get joins the round of EnsureReplicated, which must still store the value locally.
func TestSharedRoundStillReplicates(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		c.writeWithoutFirstNode(key)
		node := c.newNode(1, func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration {
			if to == 1 && kind != acceptCall {
				call.Status, call.Err = replica.Failed, store.ErrCorrupt
			}
			return 10 * ms
		})
		startOps(node, addOp(key))
		var wg sync.WaitGroup
		wg.Go(func() {
			if promised, err := node.EnsureKeyReplicated([]byte(key)); err != nil || promised == 0 {
				t.Errorf("got the promise %v and %v", promised, err)
			}
		})
		time.Sleep(ms)
		runOps(node, get(key))
		wg.Wait()
		time.Sleep(ms)
		if got := c.storedValue(1, key); got != "1" {
			t.Errorf("the local replica has %q", got)
		}
	})
}

// Clients write and read a hot key while the replicas respond at the same instants. Some time out, and purges of the
// key are announced. The race detector checks the locks.
func TestConcurrentUseOfOneKey(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		start := time.Now()
		node := c.newNode(1, func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration {
			if to == 2 && kind == acceptCall && call.Ballot.Counter()%3 == 0 {
				call.Status, call.Err = replica.Failed, errLost
			}
			if isPaused := time.Since(start)/(25*ms)%8 == 7; isPaused {
				return 100 * ms
			}
			return 25 * ms // The delay of a hedge
		}, func(cfg *coordinator.Config) { cfg.Timeout = 100 * ms })
		purge := &sweep.Tombstone{Hash: c.Nodes[0].KnownTopology().Space().Hash([]byte(key))}
		var acknowledged, inDoubt [16]uint64
		var wg sync.WaitGroup
		for client := range acknowledged {
			wg.Go(func() {
				for i := range 12 {
					c.Nodes[0].Local.AnnouncePurge(purge)
					switch runOps(node, incr(key), get(key), get("cold"), addOp(string(rune('a'+i))))[0].Status {
					case kv.OK:
						acknowledged[client]++
					case kv.InDoubt:
						inDoubt[client]++
					default:
					}
				}
			})
		}
		wg.Wait()
		time.Sleep(time.Minute)
		var least, most uint64
		for client := range acknowledged {
			least += acknowledged[client]
			most += acknowledged[client] + inDoubt[client]
		}
		if n := runOps(c.newNode(1, noDelay), incr(key))[0].Number - 1; n < least || n > most || least == 0 {
			t.Errorf("the count is %d, want %d to %d", n, least, most)
		}
	})
}
