package eventual

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A read waits for all nodes, but only for peerGrace. It waits for up to half of the timeout while it may still get
// its first record from a replica. It returns the values of all nodes that responded in time, and repairs those
// replicas.
func TestReadWithEachBehaviorOfOtherNodes(t *testing.T) {
	options := func(offset time.Duration) []behavior {
		return []behavior{
			down, healthy, healthy.after(10*ms + offset), healthy.after(400*ms + offset),
			failed.after(20 * ms), stalled,
		}
	}
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		for _, others := range combinations(options(0), options(ms), options(2*ms)) {
			s.nextKey()
			s.play(0, others...)
			s.plant("0", 0)
			var lastResponse, lastOfReplicas time.Duration
			firstRecord := never
			for i, b := range others {
				s.plant(fmt.Sprint(i+1), i+1)
				lastResponse = max(lastResponse, b.delay)
				if isReplica := i < 2; isReplica {
					lastOfReplicas = max(lastOfReplicas, b.delay)
					if b.succeeds() {
						firstRecord = min(firstRecord, b.delay)
					}
				}
			}
			if others[0].isLive() || others[1].isLive() {
				firstRecord = min(firstRecord, lastOfReplicas)
			}
			wantTime := min(lastResponse, max(peerGrace, min(firstRecord, s.self.cfg.Timeout/2)))
			isInTime := func(b behavior) bool { return b.succeeds() && b.delay <= wantTime }
			want := "0"
			for i, b := range others {
				if isInTime(b) {
					want += fmt.Sprint(",", i+1)
				}
			}
			res, elapsed := s.run(kv.Op{Siblings: true})
			if valuesOf(res) != want || s.valuesAt(0) != want || elapsed != wantTime {
				t.Fatalf("%+v: got %q after %v, want %q after %v", others, valuesOf(res), elapsed, want, wantTime)
			}
			for i, b := range others {
				stored := map[bool]string{false: fmt.Sprint(i + 1), true: want}[i < 2 && isInTime(b)]
				if got := s.valuesAt(i + 1); got != stored {
					t.Fatalf("%+v: node %d has %q, want %q", others, i+1, got, stored)
				}
			}
		}
		if stats := s.self.Stats(); stats.UnderReplicated+stats.Hinted > 0 {
			t.Errorf("after reads alone, the counters are %+v", stats)
		}
	})
}

// The wait for a fetch grows with the distance. It is shorter for a connected node that sends nothing at all.
func TestWaitForStalledNode(t *testing.T) {
	const roundTrip = 30 * ms
	for name, tc := range map[string]struct {
		silence     [2]time.Duration // Of the second replica and the fallback node
		isConnected bool
		want        time.Duration
	}{
		"busy nodes":            {[2]time.Duration{0, 0}, true, peerGrace + roundTrip},
		"silent nodes":          {[2]time.Duration{never, never}, true, silentGrace + roundTrip},
		"one silent, one busy":  {[2]time.Duration{never, 0}, true, peerGrace + roundTrip},
		"one busy, one silent":  {[2]time.Duration{0, never}, true, peerGrace + roundTrip},
		"no direct connections": {[2]time.Duration{never, never}, false, peerGrace + roundTrip},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.play(0, stalled, healthy, stalled)
			s.self.watch.roundTrip.Store(int64(roundTrip))
			s.self.cfg.RoundTrip = func(kv.NodeID) time.Duration { return roundTrip }
			s.self.cfg.Silence = func(id kv.NodeID) (time.Duration, bool) {
				return tc.silence[map[kv.NodeID]int{s.at[3].id: 1}[id]], tc.isConnected
			}
			if _, got := s.run(kv.Op{}); got != tc.want {
				t.Errorf("%s: the read took %v, want %v", name, got, tc.want)
			}
		})
	}
}

// A read stops waiting as soon as the only nodes left are silent.
func TestSilentNodeAddsNoWaitAfterLastResponse(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		for silent := 1; silent <= 2; silent++ {
			s.self.cfg.Silence = func(id kv.NodeID) (time.Duration, bool) { return never, id == s.at[silent].id }
			for _, delay := range []time.Duration{silentGrace - ms, silentGrace + ms} {
				others := []behavior{healthy.after(delay), healthy.after(delay)}
				others[silent-1] = stalled
				s.play(0, others...)
				if _, got := s.run(kv.Op{}); got != max(delay, silentGrace) {
					t.Errorf("%+v: the read took %v", others, got)
				}
			}
		}
	})
}

// A local key needs R replicas, if this one is up to date. Other keys and repairs wait for every node.
func TestLocalReadWaitsForReadQuorum(t *testing.T) {
	fast, slow := healthy.after(10*ms), healthy.after(100*ms)
	for name, tc := range map[string]struct {
		isLocal, hasMissedWrite, isRepair bool
		others                            []behavior
		want                              time.Duration
	}{
		"local key":          {true, false, false, []behavior{slow, fast, stalled}, fast.delay},
		"failed replica":     {true, false, false, []behavior{slow, failed, stalled}, slow.delay},
		"fast fallback node": {true, false, false, []behavior{slow, stalled, fast}, slow.delay},
		"no other replica":   {true, false, false, []behavior{failed.after(ms), down, down}, ms},
		"missed write":       {true, true, false, []behavior{slow, fast}, slow.delay},
		"repair":             {true, false, true, []behavior{slow, fast}, slow.delay},
		"other key":          {false, false, false, []behavior{slow, fast}, slow.delay},
	} {
		runScenario(t, 4, 2, 1, func(t *testing.T, s *scenario) {
			s.install(s.withSettings(topology.NamespaceUpdate{Local: &tc.isLocal}))
			if tc.hasMissedWrite {
				s.missWrite()
			}
			s.trust()
			s.play(0, tc.others...)
			start := time.Now()
			if tc.isRepair {
				_ = s.self.EnsureReplicated(s.keys()) // Only the duration matters
			} else {
				s.run(kv.Op{})
			}
			if got := time.Since(start); got != tc.want {
				t.Errorf("%s: got %v, want %v", name, got, tc.want)
			}
		})
	}
}

// Neither a failed replica nor a fallback node counts toward R.
func TestOnlyRecordsOfReplicasCountTowardReadQuorum(t *testing.T) {
	runScenario(t, 4, 3, 1, func(t *testing.T, s *scenario) {
		s.install(s.withSettings(topology.NamespaceUpdate{Local: new(true)}))
		late := healthy.after(10 * ms)
		for _, others := range [][]behavior{{healthy, failed, late}, {healthy, late, healthy}} {
			s.play(0, others...)
			if _, got := s.run(kv.Op{}); got != late.delay {
				t.Errorf("%+v: the read took %v", others, got)
			}
		}
	})
}

// missWrite makes the coordinator's store reject one write.
func (s *scenario) missWrite() {
	s.self.disk.diskFaults = failing("Write", store.ErrFull)
	s.run(setOp("rejected"))
	s.self.disk.diskFaults = diskFaults{}
}

// A batch waits for the fetches of all its operations, even if those of the last one have completed.
func TestBatchWaitsForEachFetch(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.plant("v", 1)
		s.play(0, behavior{delay: 10 * ms, only: "fetch", times: 1}, down)
		first := s.key
		s.nextKey()
		b := kv.Batch{Ops: []kv.Op{{Key: []byte(first)}, {Key: []byte(s.key)}}}
		if s.self.Do(&b); valuesOf(b.Results[0]) != "v" || s.self.Stats().PeerReads != 2 {
			t.Errorf("got %+v and %+v", b.Results[0], s.self.Stats())
		}
	})
}

// A read skips a slow fallback node. It reads a slow replica only if it has too few others.
func TestReadSkipsSlowNodes(t *testing.T) {
	slow := behavior{state: nodestate.Slow, delay: 10 * ms}
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		for _, tc := range []struct {
			others []behavior
			want   string
		}{
			{[]behavior{healthy, slow, slow}, "1"},
			{[]behavior{slow, healthy.after(ms), failed}, "2"},
			{[]behavior{slow, failed.after(ms), healthy}, "1,3"},
			{[]behavior{failed, slow, healthy}, "2,3"},
			{[]behavior{down, slow, slow}, "2"},
		} {
			s.nextKey()
			for i := 1; i <= 3; i++ {
				s.plant(fmt.Sprint(i), i)
			}
			s.play(0, tc.others...)
			if res, elapsed := s.run(kv.Op{Siblings: true}); valuesOf(res) != tc.want || elapsed > slow.delay+ms {
				t.Errorf("%+v: got %q after %v, want %q", tc.others, valuesOf(res), elapsed, tc.want)
			}
		}
		s.nextKey()
		s.plant("2", 2)
		s.play(1, failed, slow)
		if res, _ := s.run(kv.Op{}); valuesOf(res) != "2" {
			t.Errorf("after a failure of the first replica: got %+v", res)
		}
	})
}

// The watermark hides an old hint. It does not hide another replica's record, which this replica may have lost.
func TestWatermarkAppliesOnlyToFetchedHints(t *testing.T) {
	for holder, want := range map[int]string{1: "v", 3: ""} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.setWatermark(0, s.plant("v", holder).Counter())
			if res, _ := s.run(kv.Op{}); valuesOf(res) != want {
				t.Errorf("from node %d: got %+v", holder, res)
			}
		})
	}
}

func (s *scenario) setWatermark(position int, counter uint64) kv.Watermark {
	w := kv.Watermark{Counter: counter, Seat: s.top.MaxSeat}
	if err := s.at[position].cfg.Local.SetWatermark(s.bucket, w); err != nil {
		s.t.Fatal(err)
	}
	return w
}

// Once a replica is corrupt, only two intact replicas show that the key is absent. Other nodes do not matter.
func TestMissNeedsAllIntactReplicas(t *testing.T) {
	corrupt := behavior{status: replica.Failed, err: store.ErrCorrupt, only: "fetch"}
	options := []behavior{healthy, corrupt, failed}
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		for _, all := range combinations(options[:2], options, options, options) {
			intact, isAnyCorrupt := 0, false
			for _, b := range all[:3] {
				intact += map[behavior]int{healthy: 1}[b]
				isAnyCorrupt = isAnyCorrupt || b == corrupt
			}
			s.play(0, all[1:]...)
			s.self.disk.isCorrupt = all[0] == corrupt
			ops := []kv.Op{{}, {Kind: kv.Increment}, {Kind: kv.Delete}, {Kind: kv.Set, Compare: true}}
			for _, op := range ops {
				res, _ := s.run(op)
				want := map[bool]kv.Status{false: kv.Miss, true: kv.Failed}[isAnyCorrupt && intact < 2]
				if res.Status != want || errors.Is(res.Err, store.ErrCorrupt) != (want == kv.Failed) {
					t.Fatalf("%v with %+v: got %+v", op.Kind, all, res)
				}
			}
		}
	})
}

// A corrupt record may be the newest copy. A read or a repair replaces it only after both other replicas have
// responded. A set replaces it after any response.
func TestCorruptRecordIsReplacedFromOtherReplicas(t *testing.T) {
	responds := healthy.after(ms)
	for _, others := range combinations([]behavior{responds, failed.after(ms), down}, []behavior{responds, down}) {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			hasAny := others[0].succeeds() || others[1].succeeds()
			hasBoth := others[0].succeeds() && others[1].succeeds()
			for _, kind := range []string{"get", "trusted incr", "repair", "set", "set of a lost key"} {
				s.nextKey()
				s.self.disk.isCorrupt = false
				if !strings.Contains(kind, "lost") {
					s.plant("1", 0, 1, 2)
				}
				s.play(0, others...)
				s.self.watch.disruptions.Add(1)
				s.self.disk.isCorrupt = true
				var res kv.Result
				wantOK, wantReplaced := hasAny, hasAny
				switch kind {
				case "get":
					res, _ = s.run(kv.Op{})
					wantReplaced = hasBoth
				case "trusted incr":
					s.trust()
					res, _ = s.run(kv.Op{Kind: kv.Increment, Delta: 1})
				case "repair":
					res.Err = s.self.EnsureReplicated(s.keys())
					wantOK, wantReplaced = hasBoth, hasBoth
				default:
					res, _ = s.run(setOp("2"))
				}
				isReported := errors.Is(res.Err, store.ErrCorrupt)
				if isReported == wantOK || (res.Err == nil) != wantOK || s.self.disk.isCorrupt == wantReplaced {
					t.Errorf("%s with %+v: got %+v; still corrupt: %t", kind, others, res, s.self.disk.isCorrupt)
				}
			}
		})
	}
}

// A read merges any number of siblings from replicas, but fewer together with a hint. A write that brings its own
// siblings has the whole limit.
func TestOnlyFetchedHintLowersSiblingLimit(t *testing.T) {
	const count = kv.MaxBeside / 2
	for name, tc := range map[string]struct {
		hasHint  bool
		fallback behavior
		op       kv.Op
		want     int
	}{
		"no hint":     {want: count + 1},
		"unread hint": {hasHint: true, fallback: failed, want: count + 1},
		"hint":        {hasHint: true, want: 1},
		"restore":     {true, healthy, kv.Op{Kind: kv.Set, Beside: make([]kv.Item, count)}, count + 1},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			var crowded causal.Record
			for range count {
				crowded = causal.Merge(crowded, s.newRecord(1, "v"))
			}
			s.mergeInto(s.storeAt(1), crowded)
			s.plant("v", 0)
			if tc.hasHint {
				s.plant("v", 3)
			}
			s.play(0, healthy, healthy, tc.fallback)
			s.mustRun(tc.op)
			if got := len(s.recordIn(s.storeAt(0)).Versions); got != tc.want {
				t.Errorf("%s: the coordinator has %d siblings, want %d", name, got, tc.want)
			}
		})
	}
}
