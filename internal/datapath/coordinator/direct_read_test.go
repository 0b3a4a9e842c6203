package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

type unresponsiveReplica struct{ coordinator.Replica }

func (unresponsiveReplica) Read(*replica.Call) bool { return false }

// A node without a replica reads from the remote replicas. It redirects to the coordinator any read
// that needs more than one request per replica.
func TestReadingWithoutAReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		var requests int
		var unresponsive, dead kv.NodeID
		reader := nodetest.NewCoordinator(coordinator.Config{
			Self: 99, Topology: c.Nodes[0].View, Now: c.Now.Load, Timeout: time.Second,
			Peers: peertest.PeersWith(clusterSize, nodestate.Down, func(id kv.NodeID) bool { return id == dead }),
			Remote: func(id kv.NodeID) coordinator.Replica {
				if requests++; id == unresponsive {
					return unresponsiveReplica{}
				}
				return c.localReplica(id)
			},
		})
		read := func(want string, maxRequests int) {
			t.Helper()
			requests = 0
			res := runOps(reader, get(c.keyOfFirstNode()))[0]
			if got := formatResult(res); res.Err == nil && got != want || res.Err != nil && want != "elsewhere" || requests > maxRequests {
				t.Errorf("got %q, %v after %d requests; want %q after at most %d", got, res.Err, requests, want, maxRequests)
			}
			if res.Err != nil && !errors.Is(res.Err, coordinator.ErrNotReplica) && !errors.Is(res.Err, coordinator.ErrNeedsCoordinator) {
				t.Errorf("got %v, want an error that redirects the read", res.Err)
			}
		}
		read("miss", 2)
		put := set(c.keyOfFirstNode(), "v")
		put.Expiry = c.Now.Load() + 1000
		if res := runOps(c.Nodes[0].Coordinator, put)[0]; res.Status != kv.OK {
			t.Fatal(res)
		}
		time.Sleep(time.Second) // all three hold it
		read("ok v", 2)
		members := c.Nodes[0].KnownTopology().Route(0).Members
		for _, id := range members { // The hedged reads also return the item
			unresponsive = id
			read("ok v", 3)
		}
		unresponsive = 0
		dead = members[0]
		read("ok v", 2)
		dead = 0
		c.mu.Lock()
		c.cut[0] = [clusterSize]bool{false, true, true, true}
		c.mu.Unlock()
		if res := runOps(c.Nodes[0].Coordinator, set(c.keyOfFirstNode(), "half"))[0]; res.Status != kv.InDoubt {
			t.Fatal(res)
		}
		read("elsewhere", 3) // Only one replica has the value, so it may not be chosen
		c.mu.Lock()
		c.cut[0] = [clusterSize]bool{}
		c.mu.Unlock()
		if res := runOps(c.Nodes[0].Coordinator, put)[0]; res.Status != kv.OK {
			t.Fatal(res)
		}
		time.Sleep(time.Second)
		read("ok v", 2)
		c.Now.Add(2000) // Reading an expired item must write a tombstone
		read("elsewhere", 2)
		if res := runOps(reader, set(c.keyOfFirstNode(), "w"))[0]; !errors.Is(res.Err, coordinator.ErrNotReplica) {
			t.Errorf("a change: %+v", res)
		}
		reader = nodetest.NewCoordinator(coordinator.Config{
			Self: 99, Topology: c.Nodes[0].View, Now: c.Now.Load, Timeout: time.Second,
			Peers:  peertest.PeersWith(clusterSize, nodestate.Down, func(kv.NodeID) bool { return true }),
			Remote: c.localReplica,
		})
		read("elsewhere", 0)
	})
}

// distantReplica delays each read by latency.
type distantReplica struct {
	coordinator.Replica
	latency time.Duration
}

func (f distantReplica) Read(c *replica.Call) bool {
	time.AfterFunc(f.latency, func() {
		if f.Replica.Read(c) {
			c.Done.OnCallDone(c)
		}
	})
	return false
}

// A gateway reads from all needed replicas in parallel. Its read takes one round trip, like the
// coordinator's, and saves the client the hop to the coordinator.
func TestReadingWithoutAReplicaTakesOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		if res := runOps(c.Nodes[0].Coordinator, set(c.keyOfFirstNode(), "v"))[0]; res.Status != kv.OK {
			t.Fatal(res)
		}
		time.Sleep(time.Second) // all three hold it
		const trip = 10 * time.Millisecond
		distant := func(id kv.NodeID) coordinator.Replica { return distantReplica{c.localReplica(id), trip} }
		reader := nodetest.NewCoordinator(coordinator.Config{
			Self: 99, Topology: c.Nodes[0].View, Now: c.Now.Load, Timeout: time.Second,
			Remote: distant,
		})
		owner := c.Nodes[0].NewCoordinator(coordinator.Config{
			Remote: distant,
		})
		for name, node := range map[string]*coordinator.Coordinator{"a node without a replica": reader, "the coordinator": owner} {
			start := time.Now()
			if got := formatResult(runOps(node, get(c.keyOfFirstNode()))[0]); got != "ok v" {
				t.Errorf("%s reads %q", name, got)
			}
			if elapsed := time.Since(start); elapsed != trip {
				t.Errorf("%s waits %v, not %v", name, elapsed, trip)
			}
		}
	})
}

func TestReadWithNoRedirectRunsItsOwnRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		cutOff := func(node int) {
			c.mu.Lock()
			defer c.mu.Unlock()
			for from := range c.cut {
				for to := range c.cut {
					c.cut[from][to] = from == node || to == node
				}
			}
		}
		cutOff(1)
		runOps(c.Nodes[0].Coordinator, set(key, "v"))
		time.Sleep(time.Second)
		cutOff(0) // It still appears to be alive
		op := get(key)
		if res := runOps(c.Nodes[1].Coordinator, op)[0]; !errors.Is(res.Err, coordinator.ErrNeedsCoordinator) {
			t.Errorf("got %s, want a redirect", formatResult(res))
		}
		op.NoRedirect = true
		if got := formatResult(runOps(c.Nodes[1].Coordinator, op)[0]); got != "ok v" {
			t.Errorf("got %s, want the value", got)
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

func TestReadKeepsNoValueAboveItsQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		runOps(c.Nodes[0].Coordinator, set(key, "12345"))
		time.Sleep(time.Second)
		op := get(key)
		op.Quota = 4
		if res := runOps(c.Nodes[0].Coordinator, op)[0]; !errors.Is(res.Err, coordinator.ErrDeferred) || res.Size != 5 {
			t.Errorf("got %s with size %d, want a deferred read of 5 bytes", formatResult(res), res.Size)
		}
		for _, op.Quota = range []int{0, 5} {
			if got := formatResult(runOps(c.Nodes[0].Coordinator, op)[0]); got != "ok 12345" {
				t.Errorf("quota %d: got %s, want the value", op.Quota, got)
			}
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

// A read that needs a round runs it only on the key's coordinator, or on a replica that the router has chosen for it.
func TestWhereReadRuns(t *testing.T) {
	allDown := withPeers(downPeer, downPeer, downPeer)
	firstIsFar := func(cfg *coordinator.Config) {
		cfg.RoundTrip = func(id kv.NodeID) time.Duration { return map[kv.NodeID]time.Duration{1: 9 * ms}[id] }
	}
	plain, noRedirect, sweep := kv.Op{}, kv.Op{NoRedirect: true}, kv.Op{Background: true, NoValue: true}
	for _, tc := range []struct {
		name      string
		replicas  int
		stale     kv.NodeID // Has missed the last write
		isExpired bool
		self      kv.NodeID
		option    option
		op        kv.Op
		want      error
	}{
		{"sole replica on another node", 1, 0, false, 2, withPeers(), plain, nil},
		{"stale first replica", 3, 1, false, gateway, withPeers(), plain, nil},
		{"stale nearest replica", 3, 2, false, gateway, firstIsFar, plain, nil},
		{"stale local replica", 3, 2, false, 2, withPeers(), plain, nil},
		{"replica that finds all down", 3, 0, false, 1, allDown, plain, nil},
		{"other node that finds all down", 3, 0, false, 4, allDown, plain, coordinator.ErrNotReplica},
		{"expiration on the coordinator", 3, 0, true, 1, withPeers(), sweep, nil},
		{"expiration on another replica", 3, 0, true, 2, withPeers(), sweep, coordinator.ErrNeedsCoordinator},
		{"chosen slow replica", 3, 0, true, 1, withPeers(slowPeer), noRedirect, nil},
		{"chosen node without a replica", 3, 0, true, 4, withPeers(), noRedirect, coordinator.ErrNeedsCoordinator},
	} {
		withReplicas(t, tc.replicas, func(t *testing.T, c *cluster, key string) {
			write := set(key, "v")
			write.Expiry = c.Now.Load() + 1
			runOps(c.newNode(1, func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration {
				if to == tc.stale && kind == acceptCall {
					call.Status, call.Err = replica.Failed, errLost
				}
				return 0
			}), write)
			want := "ok v"
			if tc.isExpired {
				c.Now.Add(1)
				want = "miss"
			}
			tc.op.Key = write.Key
			res := runOps(c.newNode(tc.self, noDelay, tc.option), tc.op)[0]
			if !errors.Is(res.Err, tc.want) || (tc.want == nil && formatResult(res) != want) {
				t.Errorf("%s: got %s", tc.name, formatResult(res))
			}
		})
	}
}

func TestReadDoesNotWaitForSlowLocalReplica(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		runOps(c.newNode(1, noDelay), set(key, "v"))
		node := c.newNode(1, func(to kv.NodeID, _ callKind, _ *replica.Call) time.Duration {
			return map[kv.NodeID]time.Duration{1: time.Minute}[to]
		}, withPeers(slowPeer))
		if res, took := runTimed(node, get(key)); formatResult(res[0]) != "ok v" || took > 0 {
			t.Errorf("got %s after %v", formatResult(res[0]), took)
		}
	})
}

// While a sole replica migrates, it decides the reads of older keys alone. The other node's response then arrives
// after its batch has ended, and must not reach a later one.
func TestLateResponseReachesNoOtherBatch(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, delayRemote(10*ms))
		runOps(node, set(key, "old"))
		c.Topology.Store(topologytest.Seal(c.Nodes[0].KnownTopology().Attach(2)))
		for range 10 {
			if got := formatResult(runOps(node, get("absent"))[0]); got != "miss" {
				t.Fatalf("got %s, want a miss", got)
			}
			if res := runOps(node, set(key, "new"))[0]; res.Status != kv.OK {
				t.Fatal(formatResult(res))
			}
		}
	})
}

// syncingReplica makes a record durable just before a read of it returns.
type syncingReplica struct {
	*replica.Local
	engine *fakeEngine
}

func (r syncingReplica) Read(c *replica.Call) bool {
	handler, done := c.Done, make(callDone, 1)
	c.Done = done
	if !r.Local.Read(c) {
		r.engine.syncWrites(nil)
		<-done
	}
	c.Done = handler
	return true
}

func TestReadOfJustSyncedRecordKeepsEarlierValues(t *testing.T) {
	for _, noValue := range []bool{false, true} {
		withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
			runOps(c.newNode(1, noDelay), set("a", "a value that is longer"))
			c.engines[0].setManualSync(true)
			startOps(c.newNode(1, noDelay), set("b", "2"))
			reader := c.newNode(1, noDelay, func(cfg *coordinator.Config) {
				cfg.Local = syncingReplica{c.Nodes[0].Local, c.engines[0]}
			})
			second := kv.Op{Key: []byte("b"), NoValue: noValue}
			b := kv.Batch{Ops: []kv.Op{get("a"), second}}
			reader.Do(&b)
			if got := formatResult(b.Results[0]); got != "ok a value that is longer" || len(b.Values) < 22 {
				t.Errorf("got %s, and the batch keeps %q", got, b.Values)
			}
			if res := b.Results[1]; res.Status != kv.OK || res.Size != 1 {
				t.Errorf("got %+v", res)
			}
		})
	}
}
