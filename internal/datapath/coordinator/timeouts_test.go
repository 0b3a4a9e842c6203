package coordinator_test

import (
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// Only an operation that has changed a proposed item is in doubt after its timeout. The others never take effect.
func TestTimeoutLeavesOnlyProposedChangesInDoubt(t *testing.T) {
	for hanging, want := range map[callKind]kv.Status{prepareCall: kv.Failed, acceptCall: kv.InDoubt} {
		withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
			runOps(c.newNode(2, noDelay), set(key, "1"))
			node := c.newNode(1, func(_ kv.NodeID, kind callKind, _ *replica.Call) time.Duration {
				if kind == hanging {
					return time.Minute
				}
				return ms
			})
			results := runOps(node, addOp(key), get(key), incr(key), addOp(key)) // The last three share a round
			if results[1].Status != kv.Failed || results[2].Status != want || results[3].Status != kv.Failed {
				t.Errorf("call %d hangs: got %+v", hanging, results)
			}
			time.Sleep(5 * time.Minute)
			if got := c.storedValue(1, key); (got == "1") != (want == kv.Failed) {
				t.Errorf("call %d hangs: the key has the value %q", hanging, got)
			}
		})
	}
}

func TestTimeoutDuringLocalReadOfRetry(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		reads := 0
		node := c.newNode(1, func(_ kv.NodeID, _ callKind, call *replica.Call) time.Duration {
			if reads++; reads == 1 {
				call.Status = replica.Fenced
				return 0
			}
			return time.Minute
		})
		if res, took := runTimed(node, incr(key)); res[0].Status != kv.Failed || took != time.Second {
			t.Errorf("got %s after %v", formatResult(res[0]), took)
		}
	})
}

// A write waits for busy replicas for a limited number of further timeouts. A read does not.
func TestBusyReplicasExtendOnlyUnfinishedWrites(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, func(_ kv.NodeID, _ callKind, call *replica.Call) time.Duration {
			if string(call.Key) == key {
				return 20 * time.Second
			}
			return 0
		}, withPeers(healthyPeer, busyPeer, busyPeer))
		if _, took := runTimed(node, set("other", "v"), get(key)); took != time.Second {
			t.Errorf("a read has timed out after %v", took)
		}
		if _, took := runTimed(node, set(key, "v")); took != (1+nodestate.MaxExtensions)*time.Second {
			t.Errorf("a write has timed out after %v", took)
		}
	})
}

// pausingClock blocks its next reader for a duration.
type pausingClock struct{ pause atomic.Int64 }

func (p *pausingClock) configure(cfg *coordinator.Config) {
	now := cfg.Now
	cfg.Now = func() int64 {
		time.Sleep(time.Duration(p.pause.Swap(0)))
		return now()
	}
}

// A batch has timed out, and still waits for a program. The responses for its other key arrive just before it returns.
// That key must stay usable.
func TestResponseJustBeforeBatchReturns(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		for _, newOp := range []func(string) kv.Op{get, incr} {
			withReplicas(t, replicas, func(t *testing.T, c *cluster, key string) {
				start, clock := time.Now(), new(pausingClock)
				node := c.newNode(1, func(_ kv.NodeID, _ callKind, call *replica.Call) time.Duration {
					if string(call.Key) == key && time.Since(start) == 0 {
						return 1200 * ms
					}
					return 0
				}, clock.configure, new(interpreter).configure, withPeers(healthyPeer, downPeer, downPeer))
				// The slow log reads the clock when the program is done.
				time.AfterFunc(1050*ms, func() { clock.pause.Store(int64(500 * ms)) })
				results := runOps(node, newOp(key), newProgram(get("other"), 1102*ms))
				if results[0].Status != kv.Failed || results[1].Status != kv.OK {
					t.Errorf("%d replicas: got %+v", replicas, results)
				}
				if res := runOps(node, incr(key))[0]; res.Number != 1 {
					t.Errorf("%d replicas: the next increment returned %s and %d",
						replicas, formatResult(res), res.Number)
				}
			})
		}
	}
}

// The same happens while a round waits for the responses of a phase.
func TestDecisionJustBeforeBatchReturns(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		start, clock := time.Now(), new(pausingClock)
		node := c.newNode(1, func(_ kv.NodeID, kind callKind, _ *replica.Call) time.Duration {
			if kind == acceptCall && time.Since(start) == 0 {
				return 1200 * ms
			}
			return 0
		}, clock.configure, new(interpreter).configure)
		time.AfterFunc(1050*ms, func() { clock.pause.Store(int64(500 * ms)) })
		if res := runOps(node, set(key, "1"), newProgram(get("other"), 1102*ms))[0]; res.Status != kv.InDoubt {
			t.Errorf("got %s, want a write in doubt", formatResult(res))
		}
		if res := runOps(node, incr(key))[0]; res.Number != 2 {
			t.Errorf("the next increment returned %s and %d", formatResult(res), res.Number)
		}
	})
}

// The caller reuses its memory after a timeout. The local replica accepts an offer only later.
func TestLateAcceptDoesNotReadItsBatch(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		op := addOp(key)
		if res := runOps(c.newNode(1, delayRemote(2*time.Second)), op)[0]; res.Status != kv.InDoubt {
			t.Errorf("got %s, want a write in doubt", formatResult(res))
		}
		op.Value[0] = '?'
		time.Sleep(time.Minute)
		if got := c.storedValue(1, key); got != "v" {
			t.Errorf("the local replica has %q", got)
		}
	})
}
