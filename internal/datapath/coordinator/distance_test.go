package coordinator_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/peertest"
)

// site is a process at given distances from the nodes of a cluster.
type site struct {
	cluster              *cluster
	roundTrips           map[kv.NodeID]time.Duration
	silent, down         kv.NodeID
	failing              kv.NodeID // Its calls fail after a round trip
	valueReads, prepares atomic.Int64
}

func (s *site) newCoordinator(self kv.NodeID) *coordinator.Coordinator {
	cfg := coordinator.Config{
		Self: self, Topology: s.cluster.Nodes[0].View, Now: s.cluster.Now.Load, MaxValue: 1 << 20,
		Timeout:   1500 * time.Millisecond,
		Peers:     peertest.PeersWith(clusterSize, nodestate.Down, func(id kv.NodeID) bool { return id == s.down }),
		RoundTrip: func(id kv.NodeID) time.Duration { return s.roundTrips[id] },
		Remote:    func(id kv.NodeID) coordinator.Replica { return siteLink{s, id} },
	}
	if self <= clusterSize {
		cfg.Local = s.cluster.Nodes[self-1].Local
	}
	return nodetest.NewCoordinator(cfg)
}

// siteLink delays each call by the round trip and by TCP slow start for the values that it carries.
type siteLink struct {
	*site
	to kv.NodeID
}

func (l siteLink) Read(c *replica.Call) bool {
	if !c.NoValue {
		l.valueReads.Add(1)
	}
	return l.send(c, (*replica.Local).Read)
}

func (l siteLink) Prepare(c *replica.Call) bool {
	l.prepares.Add(1)
	return l.send(c, (*replica.Local).Prepare)
}

func (l siteLink) Accept(c *replica.Call) bool { return l.send(c, (*replica.Local).Accept) }

func (l siteLink) send(c *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	if l.to == l.silent || l.to == l.down {
		return false
	}
	if l.to == l.failing {
		c.Status, c.Err = replica.Unknown, errLost
		time.AfterFunc(l.roundTrips[l.to], func() { c.Done.OnCallDone(c) })
		return false
	}
	sent, done, roundTrip := cloneCall(c), make(callDone, 1), l.roundTrips[l.to]
	sent.Done = done
	go func() {
		time.Sleep(roundTrip/2 + distance.SlowStart(len(sent.Item.Value), roundTrip))
		if !do(l.cluster.Nodes[l.to-1].Local, sent) {
			<-done
		}
		time.Sleep(roundTrip/2 + distance.SlowStart(len(sent.Found.Record.Item.Value), roundTrip))
		c.Status, c.Err, c.Found, c.HighestBallot, c.MinBallot = sent.Status, sent.Err, sent.Found, sent.HighestBallot, sent.MinBallot
		c.Done.OnCallDone(c)
	}()
	return false
}

const ms = time.Millisecond

// runTimed runs ops, waits for stragglers, and returns the results and the latency.
func runTimed(c *coordinator.Coordinator, ops ...kv.Op) ([]kv.Result, time.Duration) {
	start := time.Now()
	defer time.Sleep(time.Minute)
	return runOps(c, ops...), time.Since(start)
}

func TestReadsAreHedgedByDistance(t *testing.T) {
	for _, tc := range []struct {
		name              string
		size              int
		silent            kv.NodeID
		latency           time.Duration
		valueReads, hedge int64
	}{
		{"healthy", 100, 0, 60 * ms, 1, 0},
		{"healthy, large value", 1 << 20, 0, 7 * 20 * ms, 1, 0},
		{"the version is overdue", 100, 1, distance.HedgeDelay(60*ms) + 70*ms, 1, 1},
		{"the value is overdue", 100, 3, distance.HedgeDelay(60*ms) + 70*ms, 2, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &site{cluster: newCluster(t, 1, 0), roundTrips: map[kv.NodeID]time.Duration{1: 60 * ms, 2: 70 * ms, 3: 20 * ms}}
			value := strings.Repeat("v", tc.size)
			runTimed(s.newCoordinator(1), set("k", value))
			s.silent = tc.silent
			reader := s.newCoordinator(99)
			res, latency := runTimed(reader, get("k"))
			if string(res[0].Item.Value) != value || latency != tc.latency || s.valueReads.Load() != tc.valueReads || reader.Stats().Hedged != tc.hedge {
				t.Errorf("%s: error %v after %v, %d reads of the value and %d hedges", tc.name, res[0].Err, latency, s.valueReads.Load(), reader.Stats().Hedged)
			}
		})
	}
}

// One key's replica fails, so its read asks another. That request must not delay the hedge of the other key's read,
// which is waiting for a silent replica.
func TestFailedReadDoesNotPostponeHedgeOfBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const near, far = 50 * ms, 60 * ms // Each read starts with the near replica
		s := &site{cluster: newClusterOf(t, 1, 0, 4), failing: 1, silent: 2}
		s.roundTrips = map[kv.NodeID]time.Duration{1: near, 2: near, 3: far, 4: far}
		top := s.cluster.Nodes[0].KnownTopology()
		keyWithout := func(id kv.NodeID) string {
			for i := 0; ; i++ {
				key := fmt.Sprint("k", i)
				if !slices.Contains(top.LocateKey([]byte(key), new(kv.Placement)).Route.Members, id) {
					return key
				}
			}
		}
		results, latency := runTimed(s.newCoordinator(99), get(keyWithout(s.silent)), get(keyWithout(s.failing)))
		for _, res := range results {
			if res.Status != kv.Miss {
				t.Errorf("got %s, want a miss", formatResult(res))
			}
		}
		if want := distance.HedgeDelay(far) + far; latency != want {
			t.Errorf("the batch took %v, want %v", latency, want)
		}
	})
}

// Operations that follow a read of their key wait only for that read, and take effect in order.
func TestRepeatedKeysDoNotDelayABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{cluster: newCluster(t, 1, 0), roundTrips: map[kv.NodeID]time.Duration{2: 20 * ms, 3: 20 * ms}}
		node := s.newCoordinator(1)
		var sets, gets, mixed []kv.Op
		for i := range 20 {
			key := fmt.Sprint("k", i)
			sets, gets = append(sets, set(key, "old")), append(gets, get(key), get(key), get("k0"))
			mixed = append(mixed, get(key), set(key, "new"), get(key))
		}
		runTimed(node, sets...)
		for _, tc := range []struct {
			ops   []kv.Op
			want  [3]string
			trips time.Duration
		}{{gets, [3]string{"old", "old", "old"}, 1}, {mixed, [3]string{"old", "", "new"}, 3}} {
			results, latency := runTimed(node, tc.ops...)
			if latency > tc.trips*20*ms {
				t.Errorf("latency %v, want %d round trips", latency, tc.trips)
			}
			for i, res := range results {
				if res.Status != kv.OK || string(res.Item.Value) != tc.want[i%3] {
					t.Errorf("operation %d: %s", i, formatResult(res))
				}
			}
		}
	})
}

// A large value gets more time before its read is hedged, but only once. A read of all replicas has none to add.
func TestHedgeNeedsOverdueReadAndAnotherReplica(t *testing.T) {
	for replicas, want := range map[int]int64{2: 0, 3: 1} {
		withReplicas(t, replicas, func(t *testing.T, c *cluster, key string) {
			runOps(c.newNode(1, noDelay), set(key, strings.Repeat("v", 300<<10)))
			reader := c.newNode(gateway, func(to kv.NodeID, _ callKind, _ *replica.Call) time.Duration {
				if to == 1 {
					return 900 * ms
				}
				return ms
			})
			res, took := runTimed(reader, get(key))
			hedged := reader.Stats().Hedged
			if res[0].Size != 300<<10 || hedged != want || (took < 100*ms) != (want > 0) {
				t.Errorf("%d replicas: got %v after %v and %d hedges", replicas, res[0].Err, took, hedged)
			}
		})
	}
}

func TestLargeValuesSucceedOverLongLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{cluster: newCluster(t, 1, 0), roundTrips: map[kv.NodeID]time.Duration{1: 250 * ms, 2: 250 * ms, 3: 250 * ms}}
		// The append runs on another node, so both its prepare and its accept carry the value.
		for i, op := range []kv.Op{set("k", strings.Repeat("v", 1_000_000)), {Kind: kv.Append, Key: []byte("k"), Value: []byte("+")}, get("k")} {
			if res, latency := runTimed(s.newCoordinator([]kv.NodeID{1, 2, 99}[i]), op); res[0].Status != kv.OK {
				t.Errorf("%v failed after %v: %v", op.Kind, latency, res[0].Err)
			}
		}
	})
}

// A fallback coordinator skips the prepare of a blind write only if the primary is down.
func TestFallbackCoordinatorWritesBlindly(t *testing.T) {
	for down, wantTrips := range map[kv.NodeID]time.Duration{0: 2, 1: 1} {
		synctest.Test(t, func(t *testing.T) {
			s := &site{cluster: newCluster(t, 1, 0), roundTrips: map[kv.NodeID]time.Duration{1: 20 * ms, 2: 20 * ms, 3: 20 * ms}}
			key, top := s.cluster.keyOfFirstNode(), s.cluster.Nodes[0].KnownTopology()
			runTimed(s.newCoordinator(1), set(key, "old"))
			s.cluster.Now.Add(1000)
			s.down = down
			fallback := s.newCoordinator(top.Route(top.Space().Bucket(top.Space().Hash([]byte(key)))).Members[1])
			if res, latency := runTimed(fallback, set(key, "new")); res[0].Status != kv.OK || latency != wantTrips*20*ms {
				t.Errorf("node %d down: %s after %v, want %d round trips", down, formatResult(res[0]), latency, wantTrips)
			}
		})
	}
}
