package status

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// copying is how fast a node may copy, and why: the answer to "pace".
type copying struct {
	Rate          int64   `json:"rate"`
	LatencyRatio  float64 `json:"strain"`
	SlowReceiver  bool    `json:"slow"`
	ReportedRatio float64 `json:"told"` // what its clients wait, for who brings it something
}

func (n *Members) pace() *copying {
	p := n.self.Components()
	if p == nil {
		return &copying{}
	}
	s := p.Throttle.State()
	return &copying{Rate: s.RateLimit, LatencyRatio: s.LatencyRatio, SlowReceiver: s.SlowReceiver, ReportedRatio: p.Throttle.ReportedRatio()}
}

// paceLimit is how long is waited for what others say of their clients.
const paceLimit = 500 * time.Millisecond

// askPace asks some nodes how fast they may copy; nil for one that does not answer.
func (n *Members) askPace(ctx context.Context, of []unkai.NodeID) []*copying {
	return peer.FanOut(ctx, of, paceLimit, func(ctx context.Context, id unkai.NodeID) *copying {
		c := &copying{}
		switch {
		case id == n.self.ID:
			return n.pace()
		case !n.IsReachable(id) || n.Call(ctx, id, "pace", c, c) != nil:
			return nil
		}
		return c
	})
}

// ThrottledNodes are the nodes that may bring less than they could.
func (n *Members) ThrottledNodes(ctx context.Context, top *topology.Topology) (out []api.ThrottledNode) {
	all := top.NodeIDs()
	full := len(jobs.FullReceivers(top, n.IsFull)) > 0 // which refuses what it is brought, and is not slow
	for i, c := range n.askPace(ctx, all) {
		if c != nil && c.Rate > 0 {
			out = append(out, api.ThrottledNode{Node: all[i].String(), Rate: c.Rate, LatencyRatio: c.LatencyRatio, SlowDisk: c.SlowReceiver && !full})
		}
	}
	return out
}

// ReceiverLatencyRatio asks those to whom this node brings buckets how many times as long as usual
// their clients wait, and gives the highest; 0: there are none.
func (n *Members) ReceiverLatencyRatio(ctx context.Context) (ratio float64) {
	for _, c := range n.askPace(ctx, receivers(n.Topology(), n.self.ID)) {
		if c != nil {
			ratio = max(ratio, c.ReportedRatio)
		}
	}
	return ratio
}

// receivers are those to whom a node brings buckets.
func receivers(top *topology.Topology, from unkai.NodeID) (to []unkai.NodeID) {
	for i := range top.Buckets {
		r := top.Route(unkai.Bucket(i))
		if !r.Joining || !slices.Contains(r.CurrentReplicas(), from) {
			continue
		}
		for _, id := range r.Members[len(r.CurrentReplicas()):] {
			if id != 0 && !slices.Contains(to, id) {
				to = append(to, id)
			}
		}
	}
	return to
}
