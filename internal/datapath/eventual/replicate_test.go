package eventual

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A write goes to all live replicas, and returns once it has W copies. If the replicas fail or take peerGrace, it
// sends a hint to the first live fallback node and waits as long again. It succeeds even without W copies.
func TestWriteWithEachBehaviorOfOtherNodes(t *testing.T) {
	replicas := []behavior{
		down, healthy, healthy.after(10 * ms), healthy.after(300 * ms), failed.after(20 * ms), stalled,
	}
	fallbacks := []behavior{down, healthy.after(5 * ms), failed.after(5 * ms), stalled}
	for w, cases := range map[int][][]behavior{
		1: combinations(replicas, replicas, fallbacks[1:2], fallbacks[1:2]),
		2: combinations(replicas, replicas, fallbacks, fallbacks[1:2]),
	} {
		runScenario(t, 5, 1, w, func(t *testing.T, s *scenario) {
			s.trust()
			var want Stats
			for _, others := range cases {
				secondCopy, lastResponse := never, time.Duration(0)
				expectResponse := func(b behavior, sentAt time.Duration) {
					lastResponse = max(lastResponse, sentAt+b.delay)
					if b.succeeds() {
						secondCopy = min(secondCopy, sentAt+b.delay)
					}
				}
				expectResponse(others[0], 0)
				expectResponse(others[1], 0)
				wantTime, hinted := secondCopy, -1
				if w == 1 {
					wantTime = 0
				} else if secondCopy > peerGrace {
					hinted = 2 + slices.IndexFunc(others[2:], behavior.isLive)
					sentAt := min(lastResponse, peerGrace)
					expectResponse(others[hinted], sentAt)
					wantTime = min(secondCopy, lastResponse, sentAt+peerGrace)
					want.Hinted++
					want.UnderReplicated += map[bool]int64{true: 1}[secondCopy > wantTime]
				}
				s.nextKey()
				s.play(0, others...)
				res, elapsed := s.run(setOp("v"))
				if got := s.self.Stats(); res.Status != kv.OK || elapsed != wantTime || got != want {
					t.Fatalf("W=%d, %+v: got %+v and %+v after %v, want %+v after %v",
						w, others, res, got, elapsed, want, wantTime)
				}
				for i, b := range others {
					if got := s.valuesAt(i + 1); (got == "v") != (b.succeeds() && (i < 2 || i == hinted)) {
						t.Fatalf("W=%d, %+v: node %d has %q", w, others, i+1, got)
					}
				}
			}
		})
	}
}

// A write that lacks W copies is sent again to a replica that may accept it shortly, and to no other.
func TestWriteIsSentAgain(t *testing.T) {
	twice := func(b behavior) behavior {
		b.times = 2
		return b
	}
	fenced, rejected := behavior{status: replica.Fenced}, behavior{status: replica.Rejected}
	full := behavior{status: replica.Failed, err: store.ErrFull}
	for name, tc := range map[string]struct {
		isStarting    bool
		second, third behavior
		wantMerges    int // To the second replica
		wantTime      time.Duration
		wantCopy      bool
	}{
		"lagging replica":            {false, twice(fenced), down, 3, 3 * ms, true},
		"late lagging replica":       {false, twice(fenced.after(ms)), stalled, 3, 5 * ms, true},
		"replica that stays behind":  {false, fenced, down, 13, 255 * ms, false},
		"quorum without it":          {false, fenced, healthy, 1, 0, false},
		"quorum during the delay":    {false, fenced, healthy.after(2 * ms), 2, 2 * ms, false},
		"failure":                    {false, twice(failed), down, 1, 0, false},
		"failure during the start":   {true, twice(failed), down, 3, 3 * ms, true},
		"full during the start":      {true, full, full, 1, 0, false},
		"down during the start":      {true, down, down, 0, 511 * ms, false},
		"promised watermark":         {false, behavior{status: replica.Rejected, times: 1}, down, 2, 0, true},
		"replica that rejects hints": {false, rejected, down, 2, 0, false},
	} {
		runScenario(t, 3, 1, 2, func(t *testing.T, s *scenario) {
			s.trust()
			s.play(0, tc.second, tc.third)
			s.self.cfg.IsStarting = func() bool { return tc.isStarting }
			res, elapsed := s.run(setOp("v"))
			merges, hasCopy := s.countSent("merge", 1), s.valuesAt(1) == "v"
			if res.Status != kv.OK || merges != tc.wantMerges || elapsed != tc.wantTime || hasCopy != tc.wantCopy {
				t.Errorf("%s: got %+v after %v and %d merges; the replica has it: %t",
					name, res, elapsed, merges, hasCopy)
			}
		})
	}
}

// A node that has just started waits for the connections to the replicas, but not for a lost replica.
func TestStartingNodeWaitsForConnections(t *testing.T) {
	runScenario(t, 3, 1, 2, func(t *testing.T, s *scenario) {
		s.self.cfg.IsStarting = func() bool { return true }
		s.play(0, down, down)
		time.AfterFunc(400*ms, func() { s.setState(2, nodestate.Healthy) })
		if _, elapsed := s.run(setOp("v")); s.valuesAt(2) != "v" || elapsed > 400*ms+maxRetryDelay {
			t.Errorf("after %v, the replica has %q", elapsed, s.valuesAt(2))
		}
		s.install(seal(s.top.StartNewIncarnation(s.at[1].id, s.at[2].id)))
		s.play(0, down, down)
		if res, elapsed := s.run(setOp("v")); res.Status != kv.OK || elapsed != 0 {
			t.Errorf("without other replicas: got %+v after %v", res, elapsed)
		}
	})
}

// A replica that has promised a watermark above the write accepts it as a handoff.
func TestLateWriteReachesReplicaThatHasPromised(t *testing.T) {
	runScenario(t, 3, 1, 2, func(t *testing.T, s *scenario) {
		s.at[1].cfg.Local.PromiseWatermark(s.bucket, kv.Watermark{Counter: 1 << 47, Seat: s.top.MaxSeat})
		s.play(0, healthy.after(ms), down)
		if s.mustRun(setOp("v")); s.valuesAt(1) != "v" || s.self.Stats().UnderReplicated > 0 {
			t.Errorf("the replica has %q, and the counters are %+v", s.valuesAt(1), s.self.Stats())
		}
	})
}

// Routers read from the replicas that they prefer to the coordinator, so a write waits for those whatever W is.
// Those replicas must not delay their fsync.
func TestWriteWaitsForPreferredReplicas(t *testing.T) {
	local := func(s *scenario) { s.install(s.withSettings(topology.NamespaceUpdate{Local: new(true)})) }
	transition := func(s *scenario) { s.self.order.inTransition.Store(true) }
	for name, tc := range map[string]struct {
		position int
		prepare  func(*scenario)
		want     []int
	}{
		"first replica":  {0, func(*scenario) {}, nil},
		"second replica": {1, func(*scenario) {}, []int{0}},
		"third replica":  {2, func(*scenario) {}, []int{0, 1}},
		"slow replica":   {2, func(s *scenario) { s.setState(1, nodestate.Slow) }, []int{0}},
		"local key":      {2, local, nil},
		"home zone":      {0, func(s *scenario) { s.install(s.withHome(1)) }, []int{1}},
		"transition":     {0, transition, []int{1, 2}},
		"transition of a migrating bucket": {0, func(s *scenario) {
			s.startMigration()
			transition(s)
		}, []int{1, 2}},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			var others []behavior
			delayOf := func(position int) time.Duration { return time.Duration(position+1) * ms }
			for i := range s.at {
				others = append(others, healthy.after(delayOf(i)).on("merge"))
			}
			s.play(tc.position, slices.Delete(others, tc.position, tc.position+1)...)
			tc.prepare(s)
			_, elapsed := s.run(setOp("v"))
			var synced []int
			for _, m := range s.sent {
				if m.kind == "merge" && !m.isRelaxed {
					synced = append(synced, m.to)
				}
			}
			wantTime := delayOf(slices.Max(append([]int{-1}, tc.want...)))
			if elapsed != wantTime || !slices.Equal(synced, tc.want) {
				t.Errorf("%s: the write took %v, and the nodes %v had to fsync at once", name, elapsed, synced)
			}
		})
	}
}

// A replica may delay its fsync only if no caller waits for the merge.
func TestAwaitedMergesAreNotRelaxed(t *testing.T) {
	for name, run := range map[string]func(*scenario){
		"write with W=2": func(s *scenario) {
			s.install(s.withSettings(topology.NamespaceUpdate{W: 2}))
			s.mustRun(setOp("v"))
		},
		"read repair":       func(s *scenario) { s.mustRun(kv.Op{}) },
		"delete everywhere": func(s *scenario) { _, _ = s.self.DeleteEverywhere(s.keys()) },
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			s.plant("v", 0)
			run(s)
			isRelaxed := func(m message) bool { return m.isRelaxed }
			if s.countSent("merge", 1, 2) != 2 || slices.ContainsFunc(s.sent, isRelaxed) {
				t.Errorf("%s: got %+v", name, s.sent)
			}
		})
	}
}

// An operation that changes nothing needs neither space nor copies.
func TestUnchangedRecordIsNotReplicated(t *testing.T) {
	runScenario(t, 4, 1, 2, func(t *testing.T, s *scenario) {
		s.plant("v", 0, 1, 2)
		s.self.disk.diskFaults = failing("Write", store.ErrFull)
		for _, others := range [][]behavior{{healthy, healthy}, {down, down}} {
			s.play(0, others...)
			res, _ := s.run(kv.Op{Kind: kv.Add})
			merges := s.countSent("merge", 1, 2, 3)
			if res.Status != kv.NotStored || merges > 0 || s.self.Stats().UnderReplicated > 0 {
				t.Errorf("got %+v and %+v after %+v", res, s.self.Stats(), s.sent)
			}
		}
	})
}

// The leader may remove a drained node at any time, so such a node neither gets hints nor stands in for replicas.
func TestHintSkipsDrainedNode(t *testing.T) {
	runScenario(t, 5, 1, 2, func(t *testing.T, s *scenario) {
		next := *s.withReplicaSet([]int{0, 1, 2}, nil, nil)
		next.ReplicaSets = slices.Repeat(next.ReplicaSets[s.bucket:][:1], next.Buckets)
		next.Nodes = slices.Clone(next.Nodes)
		next.Nodes[s.at[3].id-1].State = topology.Leaving
		s.install(seal(next, nil))
		s.play(0, down, down)
		s.mustRun(setOp("v"))
		last := s.sent[len(s.sent)-1]
		if last != (message{4, "merge", causal.MergeHandoff, false}) || s.valuesAt(4) != "v" {
			t.Errorf("got %+v", s.sent)
		}
		s.play(3, down, down, down)
		if res, _ := s.run(kv.Op{}); !errors.Is(res.Err, coordinator.ErrNotReplica) {
			t.Errorf("the drained node returns %+v", res)
		}
	})
}

// A late response to the first part of a long batch is no copy of a write in the next part.
func TestLateResponseDoesNotCountForLaterOperation(t *testing.T) {
	runScenario(t, 3, 1, 2, func(t *testing.T, s *scenario) {
		s.trust()
		s.play(0, behavior{delay: 20 * ms, times: 1}, healthy.after(10*ms))
		b := kv.Batch{Ops: slices.Repeat([]kv.Op{{Key: []byte(s.key)}}, maxConcurrentOps+1)}
		b.Ops[0].Kind, b.Ops[maxConcurrentOps].Kind = kv.Set, kv.Set
		time.AfterFunc(ms, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.behaviors[1], s.behaviors[2] = stalled, healthy.after(100*ms)
		})
		start := time.Now()
		if s.self.Do(&b); time.Since(start) != 110*ms {
			t.Errorf("the batch took %v, want the sum of the two writes", time.Since(start))
		}
	})
}

// A touch cannot send a value that has been overwritten since. It must not send the record without the value.
func TestTouchIsNotSentAgainWithoutItsValue(t *testing.T) {
	for _, isOverwritten := range []bool{false, true} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			s.plant("old", 0)
			s.trust()
			s.play(0, behavior{delay: 10 * ms, times: 1}, down)
			s.mustRun(kv.Op{Kind: kv.Touch, Expiry: now() + 1e6})
			if isOverwritten {
				s.setState(1, nodestate.Down)
				s.mustRun(setOp("new"))
			}
			time.Sleep(time.Second)
			if got, want := s.valuesAt(1), map[bool]string{false: "old"}[isOverwritten]; got != want {
				t.Errorf("overwritten: %t: the replica has %q, want %q", isOverwritten, got, want)
			}
		})
	}
}

// A touch counts the copy of a replica that needed the value. It includes the value at once where that is likely.
func TestTouchOfMissingValueReachesQuorum(t *testing.T) {
	for name, tc := range map[string]struct {
		replica                  behavior
		isMigrating              bool
		wantMerges, wantShortage int
	}{
		"immediate response": {healthy, false, 2, 0},
		"late response":      {healthy.after(ms), false, 2, 0},
		"migration":          {healthy, true, 1, 0},
		"other failure":      {failed, false, 1, 1},
		"repeated failure":   {behavior{status: replica.Failed, err: replica.ErrValueMissing}, false, 2, 1},
	} {
		runScenario(t, 4, 1, 2, func(t *testing.T, s *scenario) {
			if tc.isMigrating {
				s.startMigration()
			}
			s.plant("v", 0)
			s.trust()
			s.play(0, tc.replica, down, down)
			_, elapsed := s.run(kv.Op{Kind: kv.Touch, Expiry: now() + 1e6})
			got := fmt.Sprint(s.countSent("merge", 1), s.self.Stats().UnderReplicated, elapsed)
			if want := fmt.Sprint(tc.wantMerges, tc.wantShortage, 2*tc.replica.delay); got != want {
				t.Errorf("%s: the merges, under-replicated writes and duration are %s, want %s", name, got, want)
			}
		})
	}
}
