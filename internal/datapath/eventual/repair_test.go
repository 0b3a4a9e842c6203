package eventual

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/register"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// One replica misses a watermark, so it keeps a tombstone that the others purge before a new write.
func TestRepairRemovesTombstoneThatOthersPurged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newCluster(t, 3, 1, 1), []byte("cart")
		hash := c.top.Space().Hash(key)
		b := c.top.Space().Bucket(hash)
		members := c.top.Route(b).Members
		c.set(t, 0, "cart", "old")
		c.do(t, 0, kv.Op{Kind: kv.Delete, Key: key})
		time.Sleep(time.Minute)
		c.partition(members[2])
		for _, id := range members[:2] {
			if err := c.nodes[id-1].cfg.Local.SetWatermark(b, kv.Watermark{Counter: register.ClockCounter(now() - 1000), Seat: c.top.MaxSeat}); err != nil {
				t.Fatal(err)
			}
		}
		c.sweep(t)
		c.set(t, 0, "cart", "new")
		c.heal(t, "cart")
		digests := map[kv.Ballot]bool{}
		for _, n := range c.nodes {
			f, _, err := n.cfg.Local.Get(b, hash, key, nil)
			if err != nil {
				t.Fatal(err)
			}
			digests[f.Record.Promise] = true
		}
		if len(digests) != 1 {
			t.Errorf("the replicas still differ: %v", digests)
		}
	})
}

// EnsureReplicated succeeds exactly if all live replicas have the merged record. It waits for slow ones, and ignores
// hints.
func TestEnsureReplicatedWithEachBehaviorOfReplicas(t *testing.T) {
	options := []behavior{
		down, healthy, healthy.after(10 * ms), {state: nodestate.Slow, delay: 20 * ms}, failed.on("fetch"),
		failed.after(ms).on("merge"), stalled.on("merge"),
	}
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		s.trust()
		for _, others := range combinations(options, options) {
			s.nextKey()
			want, mustFail := "0", false
			for i := range s.at {
				s.plant(fmt.Sprint(i), i)
			}
			for i, b := range others {
				mustFail = mustFail || b.status == replica.Failed
				if b.isLive() && b.only != "fetch" {
					want += fmt.Sprint(",", i+1)
				}
			}
			s.play(0, others...)
			err := s.self.EnsureReplicated(s.keys())
			if errors.Is(err, errUnconfirmed) != mustFail || s.valuesAt(0) != want {
				t.Fatalf("%+v: got %v and %q, want %q", others, err, s.valuesAt(0), want)
			}
			for i, b := range others {
				if b.succeeds() && s.valuesAt(i+1) != want {
					t.Fatalf("%+v: replica %d has %q, want %q", others, i+1, s.valuesAt(i+1), want)
				}
			}
		}
	})
}

// Only the context of a third replica shows that another replica's version was replaced. Repair removes that version.
func TestRepairSpreadsContextThatReplacesVersion(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		replaced, current := s.newRecord(1, "replaced"), s.newRecord(0, "current")
		s.mergeInto(s.storeAt(0), current)
		s.mergeInto(s.storeAt(1), replaced)
		current.Seen = current.Seen.Union(replaced.Seen)
		s.mergeInto(s.storeAt(2), current)
		if err := s.self.EnsureReplicated(s.keys()); err != nil || s.valuesAt(1) != "current" {
			t.Errorf("got %v, and the replica has %q", err, s.valuesAt(1))
		}
	})
}

// Replicas that agree need no merge, and neither does a key that no replica has.
func TestEnsureReplicatedSendsOnlyDifferences(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.plant("v", 0, 1, 2)
		keys := slices.Repeat(s.keys(), maxConcurrentOps)
		s.nextKey()
		if err := s.self.EnsureReplicated(append(keys, s.keys()...)); err != nil || s.countSent("merge", 1, 2) > 0 {
			t.Errorf("got %v after %d merges", err, s.countSent("merge", 1, 2))
		}
		s.setWatermark(0, s.plant("purged", 1).Counter())
		s.self.disk.diskFaults = failing("Get", errInjected)
		if err := s.self.EnsureReplicated(s.keys()); !errors.Is(err, errInjected) {
			t.Errorf("with an unreadable store: got %v", err)
		}
	})
}

// A migration needs each joining replica, even if that is down or slow. It does without a slow current replica, and
// without a leaving one that is down.
func TestEnsureReplicatedDuringMigration(t *testing.T) {
	slow := behavior{state: nodestate.Slow, status: replica.Failed, err: errInjected}
	for name, tc := range map[string]struct {
		isSwitched bool
		others     []behavior
		want       error
	}{
		"all up":                  {false, nil, nil},
		"current replica down":    {false, []behavior{healthy, down}, nil},
		"current replica slow":    {false, []behavior{healthy, slow}, nil},
		"joining replica down":    {false, []behavior{healthy, healthy, down}, errUnconfirmed},
		"joining replica slow":    {false, []behavior{healthy, healthy, {state: nodestate.Slow}}, nil},
		"leaving replica is down": {true, []behavior{healthy, down}, nil},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			if s.startMigration(); tc.isSwitched {
				s.install(s.withReplicaSet([]int{0, 1, 3}, nil, []int{0, 1, 2}))
			}
			s.plant("v", 0)
			s.play(0, tc.others...)
			err := s.self.EnsureReplicated(s.keys())
			if !errors.Is(err, tc.want) || (s.valuesAt(3) == "v") != (err == nil) {
				t.Errorf("%s: got %v, and the new replica has %q", name, err, s.valuesAt(3))
			}
		})
	}
}

// A repair adopts another replica's watermark, except while the bucket migrates.
func TestEnsureReplicatedAdoptsWatermark(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare   func(*scenario)
		isAdopted bool
		want      error
	}{
		"stable bucket": {func(*scenario) {}, true, nil},
		"migration":     {(*scenario).startMigration, false, nil},
		"failed fetch": {func(s *scenario) {
			s.at[1].disk.diskFaults = failing("Get", errInjected)
		}, false, errUnconfirmed},
		"failing store": {func(s *scenario) {
			s.self.disk.diskFaults = failing("SetWatermark", errInjected)
		}, false, errInjected},
		"not a replica": {func(s *scenario) { s.play(3) }, false, coordinator.ErrNotReplica},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.plant("v", 0)
			watermark := s.setWatermark(1, 9)
			tc.prepare(s)
			err := s.self.EnsureReplicated(s.keys())
			if got := s.self.store.Watermark(s.bucket); !errors.Is(err, tc.want) || (got == watermark) != tc.isAdopted {
				t.Errorf("%s: got %v and the watermark %v", name, err, got)
			}
		})
	}
}
