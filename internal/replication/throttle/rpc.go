package throttle

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

// ReportMethod returns a node's Report. The request is an empty report.
const ReportMethod rpc.Method[Report, *Report] = "pace"

const reportTimeout = 500 * time.Millisecond

// Report is the wire form of a node's copy rate limit and its cause.
type Report struct {
	Rate          int64   `json:"rate"`
	LatencyRatio  float64 `json:"strain"`
	SlowReceiver  bool    `json:"slow"`
	ReportedRatio float64 `json:"told"` // the client latency ratio that senders to this node pace by
}

// Report returns this node's response to ReportMethod.
func (p *Pacer) Report() *Report {
	s := p.State()
	return &Report{Rate: s.RateLimit, LatencyRatio: s.LatencyRatio, SlowReceiver: s.SlowReceiver, ReportedRatio: p.ReportedRatio()}
}

// FetchReports returns the reports of nodes in order, with nil for a node that does not respond.
func FetchReports(ctx context.Context, e *rpc.Endpoint, nodes []unkai.NodeID, isReachable func(unkai.NodeID) bool) []*Report {
	return ReportMethod.CallAll(ctx, e, nodes, isReachable, reportTimeout, Report{})
}

// FetchReceiverRatio returns the highest client latency ratio among the nodes that receive buckets
// from self, or 0 if there are none.
func FetchReceiverRatio(ctx context.Context, e *rpc.Endpoint, top *topology.Topology, self unkai.NodeID, isReachable func(unkai.NodeID) bool) (ratio float64) {
	for _, r := range FetchReports(ctx, e, receiversOf(top, self), isReachable) {
		if r != nil {
			ratio = max(ratio, r.ReportedRatio)
		}
	}
	return ratio
}

func receiversOf(top *topology.Topology, from unkai.NodeID) (to []unkai.NodeID) {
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
