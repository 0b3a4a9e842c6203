package coordinator

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// The choice does not depend on the order of the members, prefers near ones, and avoids dead ones if
// possible.
func TestPickReadQuorum(t *testing.T) {
	type ids = []kv.NodeID
	for _, c := range []struct {
		self            kv.NodeID
		need            int
		dead, far, want ids
	}{
		{10, 1, nil, nil, ids{10}},
		{10, 2, nil, nil, ids{10, 20}},
		{20, 2, nil, nil, ids{20, 30}},
		{30, 2, nil, nil, ids{10, 30}},
		{10, 2, ids{20}, nil, ids{10, 30}},
		{10, 2, ids{20, 30}, nil, ids{10, 20, 30}},
		{20, 3, nil, nil, ids{10, 20, 30}},
		{10, 2, nil, ids{20}, ids{10, 30}},
		{10, 2, ids{30}, ids{20}, ids{10, 20}},
	} {
		isDead := func(id kv.NodeID) bool { return slices.Contains(c.dead, id) }
		coord := &Coordinator{cfg: Config{Self: c.self, Peers: peertest.PeersWith(30, nodestate.Down, isDead)}}
		coord.cfg.RoundTrip = func(id kv.NodeID) time.Duration {
			if slices.Contains(c.far, id) {
				return 60 * time.Millisecond
			}
			return 20 * time.Millisecond
		}
		for _, members := range []ids{{10, 20, 30}, {30, 20, 10}, {20, 10, 30}} {
			route := &topology.Route{Members: members}
			route.Write.Current = quorum.Group{Members: quorum.FirstN(len(members)), Required: c.need}
			var got ids
			for i, id := range members {
				if coord.pickReadQuorum(route, coord.replicasOf(route).Up, coord.selfIndex(route), 0).Has(i) {
					got = append(got, id)
				}
			}
			if slices.Sort(got); !slices.Equal(got, c.want) {
				t.Errorf("%+v, members %v: got %v", c, members, got)
			}
		}
	}
}

// A process without a replica spreads its reads evenly over equally near nodes.
func TestReadsWithoutAReplicaAreEven(t *testing.T) {
	const nodes, keys = 16, 20_000
	top := topology.New(42, 1024, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	rng := rand.New(rand.NewPCG(1, 2))
	var joined []kv.NodeID
	for range nodes - 1 {
		joined = append(joined, kv.NodeID(rng.Uint64()))
		var err error
		if top, err = top.Join(topology.Node{ID: joined[len(joined)-1], Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	top = *topologytest.FinishMigrations(topologytest.Seal(top.Attach(joined...)))
	noisy := func(kv.NodeID) time.Duration { return time.Duration(rng.IntN(3000)) * time.Microsecond }
	coord, reads := &Coordinator{cfg: Config{Self: 2, RoundTrip: noisy}}, map[kv.NodeID]int{}
	for range keys {
		hash := rng.Uint64()
		route := top.Route(top.Space().Bucket(hash))
		live := quorum.FirstN(len(route.CurrentReplicas()))
		members := coord.pickReadQuorum(route, live, coord.pickValueSource(route, live), hash)
		for i, id := range route.CurrentReplicas() {
			if members.Has(i) {
				reads[id]++
			}
		}
	}
	counts := slices.Sorted(maps.Values(reads))
	const mean = 2.0 * keys / nodes
	low, high := float64(counts[0])/mean, float64(counts[len(counts)-1])/mean
	if t.Logf("%.2f to %.2f of the mean", low, high); len(counts) != nodes || low < 0.9 || high > 1.1 {
		t.Errorf("reads per node: %v", counts)
	}
}
