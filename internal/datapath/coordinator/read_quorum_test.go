package coordinator

import (
	"slices"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// The choice does not depend on the order of the members, prefers near ones, and avoids dead ones if
// possible.
func TestPickReadQuorum(t *testing.T) {
	type ids = []unkai.NodeID
	for _, c := range []struct {
		self            unkai.NodeID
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
		coord := &Coordinator{cfg: Config{Self: c.self, Alive: func(id unkai.NodeID) bool { return !slices.Contains(c.dead, id) }}}
		coord.cfg.RoundTrip = func(id unkai.NodeID) time.Duration {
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
				if coord.pickReadQuorum(route, coord.liveMembers(route), coord.selfIndex(route), 0).Has(i) {
					got = append(got, id)
				}
			}
			if slices.Sort(got); !slices.Equal(got, c.want) {
				t.Errorf("%+v, members %v: got %v", c, members, got)
			}
		}
	}
}
