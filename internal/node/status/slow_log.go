package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/activity"
)

// slowLogMessage is both the request and the response of slowLogMethod.
type slowLogMessage struct {
	Threshold  time.Duration     `json:"above,omitempty"` // In a request, the new threshold unless it is 0
	Operations []activity.SlowOp `json:"operations,omitempty"`
}

// maxSlowOperations is the maximum number of slow operations reported for the cluster.
// It matches the size of one slow log, so the result is complete if only one node is slow.
const maxSlowOperations = activity.MaxSlowOps

func (s *Reporter) handleSlowLog(_ kv.NodeID, req slowLogMessage) (*slowLogMessage, error) {
	sources := s.servingSources()
	if sources == nil {
		return nil, fmt.Errorf("not ready: %s", s.Phase())
	}
	if req.Threshold != 0 {
		sources.SlowLog.SetThreshold(max(req.Threshold, activity.MinSlowThreshold))
	}
	return &slowLogMessage{sources.SlowLog.Threshold(), sources.SlowLog.Recent()}, nil
}

// SlowOperations implements api.ClusterInspector.
// It returns the latest slow operations of all nodes and gateways. A threshold other than 0 also sets the
// duration from which the nodes log an operation.
func (s *Reporter) SlowOperations(ctx context.Context, threshold time.Duration) (api.SlowLog, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.SlowLog{}, jobs.ErrNoTopology
	}
	if threshold != 0 && threshold < activity.MinSlowThreshold {
		return api.SlowLog{}, fmt.Errorf("%w: the threshold %v is below the minimum of %v",
			api.ErrBadRequest, threshold, activity.MinSlowThreshold)
	}
	out, ids := api.SlowLog{Operations: []api.SlowOperation{}}, top.NodeIDs()
	responses := slowLogMethod.CallAll(ctx, s.RPC, ids, nil, callTimeout, slowLogMessage{Threshold: threshold})
	for i, resp := range responses {
		if resp == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
			continue
		}
		if ids[i] == s.Self {
			out.ThresholdSeconds = resp.Threshold.Seconds()
		}
		for j := range resp.Operations {
			out.Operations = append(out.Operations, newSlowOperation(&top.View, ids[i].String(), &resp.Operations[j]))
		}
	}
	for _, op := range s.gateways.slowLog.Recent() { // Gateways report to every node.
		out.Operations = append(out.Operations, newSlowOperation(&top.View, "", &op))
	}
	slices.SortStableFunc(out.Operations, func(a, b api.SlowOperation) int { return cmp.Compare(b.EndedAt, a.EndedAt) })
	out.Operations = out.Operations[:min(len(out.Operations), maxSlowOperations)]
	return out, nil
}

func newSlowOperation(top *topology.View, node string, o *activity.SlowOp) api.SlowOperation {
	seconds := func(ms int64) float64 { return float64(ms) / 1000 }
	out := api.SlowOperation{
		EndedAt:        o.EndedAt,
		Node:           node,
		Gateway:        o.Gateway,
		Kind:           o.Kind,
		Key:            string(o.Key),
		Seconds:        seconds(o.Duration),
		QueueSeconds:   seconds(o.Queue),
		StoreSeconds:   seconds(o.Store),
		ReplicaSeconds: seconds(o.Replicas),
		RoundTrips:     o.RoundTrips,
		Error:          o.Error,
		InDoubt:        o.InDoubt,
		GroupHash:      formatGroupHash(top, o.Key),
	}
	switch {
	case o.LastNode == 0:
	case o.Forwarded:
		out.Coordinator = o.LastNode.String()
	default:
		out.SlowestReplica = o.LastNode.String()
	}
	return out
}
