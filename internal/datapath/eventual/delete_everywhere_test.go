package eventual

import (
	"errors"
	"testing"

	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
)

// DeleteEverywhere succeeds only if it has read and updated every replica. It waits longer than other operations, and
// also for a slow replica. It counts the keys that existed, even if it fails.
func TestDeleteEverywhereWithEachBehaviorOfReplicas(t *testing.T) {
	options := []behavior{
		down, healthy, {state: nodestate.Slow, delay: 400 * ms},
		healthy.after(900 * ms).on("fetch"), failed.on("fetch"),
		failed.on("merge"), stalled.on("fetch"), stalled.on("merge"),
	}
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.trust()
		for _, others := range combinations(options, options) {
			s.nextKey()
			absent := s.keys()
			s.nextKey()
			for i := range s.at {
				s.plant("v", i)
			}
			s.play(0, others...)
			deleted, err := s.self.DeleteEverywhere(append(s.keys(), absent...))
			mustSucceed := others[0].succeeds() && others[1].succeeds()
			left := s.valuesAt(0) + s.valuesAt(1) + s.valuesAt(2)
			if deleted != 1 || errors.Is(err, errUnconfirmed) == mustSucceed || (left == "") != mustSucceed {
				t.Fatalf("%+v: got %d and %v, and the replicas have %q", others, deleted, err, left)
			}
			s.nextKey()
			s.plant("v", 0)
			if _, err := s.self.DeleteEverywhere(s.keys()); (err == nil) != mustSucceed {
				t.Fatalf("%+v, one key: got %v", others, err)
			}
		}
	})
}

// Only a replica may delete everywhere, and only always-writable keys.
func TestDeleteEverywhereRefusesOtherKeys(t *testing.T) {
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		s.plant("v", 0, 3)
		_, strongErr := s.self.DeleteEverywhere(append(s.keys(), []byte("strong")))
		s.play(3, down, down, down)
		_, standInErr := s.self.DeleteEverywhere(s.keys())
		for _, err := range []error{strongErr, standInErr} {
			if !errors.Is(err, coordinator.ErrNotReplica) || s.valuesAt(0)+s.valuesAt(3) != "vv" {
				t.Errorf("got %v, and the nodes have %q and %q", err, s.valuesAt(0), s.valuesAt(3))
			}
		}
	})
}
