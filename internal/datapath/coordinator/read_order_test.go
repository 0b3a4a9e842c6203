package coordinator_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// enableHashTags groups all keys of the cluster by their hash tags.
func (c *cluster) enableHashTags(t *testing.T) {
	t.Helper()
	publish := func(top topology.Topology, err error) *topology.Topology {
		if err == nil {
			err = top.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		for i := range c.Nodes {
			c.Nodes[i].OwnTopology.Store(&top)
		}
		return &top
	}
	top := publish(c.Nodes[0].KnownTopology().UpdateNamespace(nil, topology.NamespaceUpdate{HashTags: new(true)}, 0))
	var counts []topology.KeyCount
	for _, id := range top.NodeIDs() {
		counts = append(counts, topology.KeyCount{Node: id, Epoch: top.Epoch})
	}
	publish(top.CommitModeChange(counts))
}

// inGroups addresses operations to the groups of their keys, as the router does.
func (c *cluster) inGroups(ops ...kv.Op) []kv.Op {
	for i := range ops {
		ops[i].Member = string(ops[i].Key)
		ops[i].Key = c.Nodes[0].KnownTopology().GroupOf(ops[i].Key)
	}
	return ops
}

func TestReadsOfOneGroupShareRoundTripButNotResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.enableHashTags(t)
		runTimed(c.Nodes[0].Coordinator, c.inGroups(set("{t}a", "1"), set("{t}b", "22"))...)
		const roundTrip = 20 * ms
		s := &site{cluster: c, roundTrips: map[kv.NodeID]time.Duration{1: roundTrip, 2: roundTrip, 3: roundTrip}}
		for noValue, want := range map[bool][]string{
			false: {"miss", "ok 1", "ok 22", "ok 22", "miss", "ok 1"},
			true:  {"miss", "ok", "ok", "ok", "miss", "ok"},
		} {
			reads := c.inGroups(get("{t}x"), get("{t}a"), get("{t}b"), get("{t}b"), get("{t}y"), get("{t}a"))
			for i := range reads {
				reads[i].NoValue = noValue
			}
			results, latency := runTimed(s.newCoordinator(99), reads...)
			var got []string
			for _, res := range results {
				got = append(got, formatResult(res))
			}
			if !slices.Equal(got, want) || latency != roundTrip {
				t.Errorf("got %q after %v, want %q after %v", got, latency, want, roundTrip)
			}
		}
	})
}
