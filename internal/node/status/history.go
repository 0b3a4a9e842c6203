package status

import (
	"context"

	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/telemetry/activity"
)

// handleHistory returns this node's samples to the node that runs History.
func (s *Reporter) handleHistory(kv.NodeID, rpc.Empty) (*activity.Samples, error) {
	if sources := s.servingSources(); sources != nil {
		return new(sources.History.All()), nil
	}
	return &activity.Samples{}, nil
}

// History implements api.ClusterInspector.
// It collects the last hour's operations and latencies from all nodes.
func (s *Reporter) History(ctx context.Context) (api.History, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.History{}, jobs.ErrNoTopology
	}
	out, ids := api.History{SampleSeconds: activity.SampleSeconds, Nodes: []api.NodeHistory{}}, top.NodeIDs()
	for i, resp := range historyMethod.CallAll(ctx, s.RPC, ids, nil, callTimeout, rpc.Empty{}) {
		if resp == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
			continue
		}
		out.Nodes = append(out.Nodes, api.NodeHistory{Node: ids[i].String(), Series: api.NewSeries(*resp)})
	}
	out.Gateways = s.gateways.totals()
	out.Total = out.Sum()
	return out, nil
}
