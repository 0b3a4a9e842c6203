package throttle

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

// A bucket migration slows down the clients of the receiving nodes too. The sender's Pacer therefore polls those
// nodes, and lowers its copy rate if their latency ratio is high.

// ReportMethod returns a node's Report. The request is an empty report.
const ReportMethod rpc.Method[Report, *Report] = "pace"

// reportTimeout limits the wait for reports. Pacer.Run takes no sample while it waits.
const reportTimeout = 500 * time.Millisecond

// Report is the wire form of a node's copy rate limit and its cause.
// Rate, LatencyRatio, SlowReceiver and Rebuilding describe the node as a sender, and are shown to operators.
// LatencyRatio is the higher of its own ratio and that of its receivers.
type Report struct {
	Rate          int64   `json:"rate"`
	LatencyRatio  float64 `json:"strain"`
	SlowReceiver  bool    `json:"slow"`
	ReportedRatio float64 `json:"told"` // the client latency ratio that senders to this node pace by
	// RebuildRatio replaces ReportedRatio for copies that restore a missing replica.
	RebuildRatio float64 `json:"rebuild_ratio,omitempty"`
	Rebuilding   bool    `json:"rebuilding,omitempty"`
}

// Report returns this node's response to ReportMethod.
func (p *Pacer) Report() *Report {
	s, ratios := p.State(), p.ReportedRatios()
	return &Report{
		Rate: s.RateLimit, LatencyRatio: s.LatencyRatio, SlowReceiver: s.SlowReceiver, Rebuilding: s.Rebuilding,
		ReportedRatio: ratios.Ordinary, RebuildRatio: ratios.Rebuild,
	}
}

// FetchReports returns the reports of nodes in order, with nil for a node that does not respond.
func FetchReports(
	ctx context.Context, e *rpc.Endpoint, nodes []kv.NodeID, isReachable func(kv.NodeID) bool,
) []*Report {
	return ReportMethod.CallAll(ctx, e, nodes, isReachable, reportTimeout, Report{})
}

// FetchReceiverRatios returns the highest client latency ratios among the nodes that receive buckets
// from self, or 0 if there are none.
func FetchReceiverRatios(
	ctx context.Context, e *rpc.Endpoint, top *topology.View, self kv.NodeID, isReachable func(kv.NodeID) bool,
) (highest Ratios) {
	for _, r := range FetchReports(ctx, e, receiversOf(top, self), isReachable) {
		if r != nil {
			highest = Ratios{max(highest.Ordinary, r.ReportedRatio), max(highest.Rebuild, r.RebuildRatio)}
		}
	}
	return highest
}

func receiversOf(top *topology.View, from kv.NodeID) (to []kv.NodeID) {
	for i := range top.Buckets {
		r := top.Route(kv.Bucket(i))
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
