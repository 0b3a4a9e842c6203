package eventual

import (
	"errors"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// withNewEpoch returns the next topology, in which the bucket has the same replicas and a new epoch.
func (s *scenario) withNewEpoch() *topology.Topology {
	return s.withReplicaSet([]int{0, 1, 2}, nil, nil)
}

// fallBehind gives the other nodes a topology with a new epoch and a new home zone, and stores a value on them. The
// coordinator gets that topology after a delay. fallBehind returns the number of calls of OnNewerTopology.
func (s *scenario) fallBehind(delay time.Duration) (notifications *int) {
	s.self.ownTop.Store(s.top)
	s.top = s.withHome(0)
	s.top = s.withNewEpoch()
	s.plant("other", 1, 2)
	self := s.self
	time.AfterFunc(delay, func() { self.ownTop.Store(nil) })
	notifications = new(int)
	s.self.cfg.OnNewerTopology = func(kv.NodeID) { *notifications++ }
	return notifications
}

// An operation that other nodes fence requests their topology, and waits for it for about peerGrace.
func TestOperationWaitsForNewerTopology(t *testing.T) {
	for _, isWrite := range []bool{false, true} {
		for delay, wantTime := range map[time.Duration]time.Duration{20 * ms: 31 * ms, never: 255 * ms} {
			runScenario(t, 3, 1, 2, func(t *testing.T, s *scenario) {
				op, kind, want := kv.Op{}, "fetch", map[bool]string{true: "other"}[delay != never]
				if isWrite {
					op, kind = setOp("v"), "merge"
					want = map[bool]string{true: "other,v", false: "other"}[delay != never]
					s.trust()
				}
				notifications := s.fallBehind(delay)
				res, elapsed := s.run(op)
				got := map[bool]string{false: valuesOf(res), true: s.valuesAt(1)}[isWrite]
				if res.Err != nil || got != want || elapsed != wantTime || *notifications != 2 {
					t.Errorf("%v, delay %v: got %q and %v after %v and %d notifications",
						op.Kind, delay, got, res.Err, elapsed, *notifications)
				}
				if s.self.order.inTransition.Load() != (delay != never) || s.countSent(kind, 1) > 2 {
					t.Errorf("%v, delay %v: the new order was ignored, or the node sent %+v",
						op.Kind, delay, s.sent)
				}
			})
		}
	}
}

// The callers of EnsureReplicated and DeleteEverywhere retry, so those calls fail instead of waiting for a topology.
func TestBackgroundWorkFailsWhenFenced(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.fallBehind(20 * ms)
		start := time.Now()
		_, deleteErr := s.self.DeleteEverywhere(s.keys())
		repairErr := s.self.EnsureReplicated(s.keys())
		if !errors.Is(deleteErr, errUnconfirmed) || !errors.Is(repairErr, errUnconfirmed) || time.Since(start) > 0 {
			t.Errorf("got %v and %v after %v", deleteErr, repairErr, time.Since(start))
		}
	})
}

// One replica stalls and the other fails. A fallback node's newer topology restarts the read after peerGrace.
func TestNewerTopologyEndsWaitForFirstReplica(t *testing.T) {
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		s.fallBehind(ms)
		s.play(0, behavior{status: replica.Failed, delay: never, times: 1}, behavior{status: replica.Failed, times: 1})
		if res, elapsed := s.run(kv.Op{}); valuesOf(res) != "other" || elapsed != peerGrace {
			t.Errorf("got %+v after %v", res, elapsed)
		}
	})
}

// A late response to a fetch from before a restart does not end the wait for a later fetch.
func TestRestartedReadIgnoresEarlierResponses(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.fallBehind(ms)
		s.play(0, behavior{delay: peerGrace + ms, times: 1}, healthy.after(50*ms))
		if res, elapsed := s.run(kv.Op{}); valuesOf(res) != "other" || elapsed != peerGrace+50*ms {
			t.Errorf("got %+v after %v", res, elapsed)
		}
	})
}

// Only a node that is ahead has a topology to request.
func TestLaggingNodeIsNotAskedForTopology(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.at[1].ownTop.Store(s.top)
		s.install(s.withNewEpoch())
		s.play(0, healthy, behavior{status: replica.Fenced}) // A node that is no replica in the same epoch
		s.self.cfg.OnNewerTopology = func(id kv.NodeID) { t.Errorf("node %v is not ahead", id) }
		if res, elapsed := s.run(setOp("v")); res.Status != kv.OK || elapsed != 0 {
			t.Errorf("got %+v after %v", res, elapsed)
		}
		s.play(0, healthy, stalled)
		if _, elapsed := s.run(kv.Op{}); elapsed != peerGrace {
			t.Errorf("with a lagging and a stalled replica, the read took %v", elapsed)
		}
	})
}

// The topology changes between the start of a batch and the local update.
func TestLocalUpdateFollowsTopologyChange(t *testing.T) {
	for name, tc := range map[string]struct {
		next    func(*scenario) *topology.Topology
		op      kv.Op
		wantErr error
	}{
		"new epoch": {(*scenario).withNewEpoch, setOp("v"), nil},
		"no longer a replica": {func(s *scenario) *topology.Topology {
			return s.withReplicaSet([]int{1, 2, 3}, nil, nil)
		}, setOp("v"), coordinator.ErrNotReplica},
		"local read": {(*scenario).withNewEpoch, kv.Op{}, coordinator.ErrNotReplica},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.trust()
			s.self.ownTop.Store(s.top)
			s.top = tc.next(s)
			s.top = s.withHome(1)
			s.self.cfg.Now = func() int64 { // Do calls it after it has read the topology
				s.self.ownTop.Store(nil)
				return now()
			}
			s.self.cfg.OnNewerTopology = func(id kv.NodeID) { t.Errorf("node %v is not ahead", id) }
			res, _ := s.run(tc.op)
			isStored := s.valuesAt(0) == "v"
			if !errors.Is(res.Err, tc.wantErr) || isStored != (tc.wantErr == nil) || s.valuesAt(1) != s.valuesAt(0) {
				t.Errorf("%s: got %+v; the nodes have %q and %q", name, res, s.valuesAt(0), s.valuesAt(1))
			}
			if tc.op.Kind == kv.Set && !s.self.order.inTransition.Load() {
				t.Errorf("%s: the new order was ignored", name)
			}
		})
	}
}

// A local update fails after maxRetries repetitions under ever newer topologies.
func TestLocalUpdateGivesUpWhileTopologyChanges(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		for fences, want := range map[int]kv.Status{maxRetries: kv.OK, maxRetries + 1: kv.Failed} {
			fenced, view := s.self.cfg.Local.Stats().Fenced, s.self.cfg.Topology
			s.self.cfg.Topology = func() *topology.View {
				top := view()
				if s.self.cfg.Local.Stats().Fenced-fenced < int64(fences) {
					s.top = s.withNewEpoch()
				}
				return top
			}
			if res, _ := s.run(setOp("v")); res.Status != want {
				t.Errorf("after %d changes: got %+v", fences, res)
			}
			s.self.cfg.Topology = view
		}
	})
}
