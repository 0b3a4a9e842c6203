package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
)

// slow is the question and the answer of that name.
type slow struct {
	Threshold  time.Duration     `json:"above,omitempty"` // of a question: from now on, unless it is 0
	Operations []activity.SlowOp `json:"operations,omitempty"`
}

const (
	// leastSlow is what can be told apart.
	leastSlow = time.Millisecond
	// maxSlow is how many operations of the whole cluster are told.
	maxSlow = 64
)

func (s *Reporter) handleSlowLog(_ unkai.NodeID, q slow) (*slow, error) {
	p := s.servingSources()
	if p == nil {
		return nil, fmt.Errorf("not ready: %s", s.Phase())
	}
	if q.Threshold != 0 {
		p.SlowLog.SetThreshold(max(q.Threshold, leastSlow))
	}
	return &slow{p.SlowLog.Threshold(), p.SlowLog.Recent()}, nil
}

// SlowOperations implements api.Cluster.
func (s *Reporter) SlowOperations(ctx context.Context, above time.Duration) (api.SlowLog, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.SlowLog{}, jobs.ErrNoTopology
	}
	if above != 0 && above < leastSlow {
		return api.SlowLog{}, fmt.Errorf("%w: the threshold %v is below the minimum of %v", api.ErrBadRequest, above, leastSlow)
	}
	out, ids := api.SlowLog{Operations: []api.SlowOperation{}}, top.NodeIDs()
	for i, a := range slowLogMethod.CallAll(ctx, s.RPC, ids, nil, callTimeout, slow{Threshold: above}) {
		if a == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
			continue
		}
		if ids[i] == s.Self {
			out.ThresholdSeconds = a.Threshold.Seconds()
		}
		for j := range a.Operations {
			out.Operations = append(out.Operations, slowOperation(ids[i], &a.Operations[j]))
		}
	}
	slices.SortStableFunc(out.Operations, func(a, b api.SlowOperation) int { return cmp.Compare(b.EndedAt, a.EndedAt) })
	out.Operations = out.Operations[:min(len(out.Operations), maxSlow)]
	return out, nil
}

func slowOperation(node unkai.NodeID, o *activity.SlowOp) api.SlowOperation {
	seconds := func(ms int64) float64 { return float64(ms) / 1000 }
	out := api.SlowOperation{
		EndedAt: o.EndedAt, Node: node.String(), Kind: o.Kind, Key: string(o.Key), Seconds: seconds(o.Duration), QueueSeconds: seconds(o.Queue),
		StoreSeconds: seconds(o.Store), ReplicaSeconds: seconds(o.Replicas), RoundTrips: o.RoundTrips, Error: o.Error, InDoubt: o.InDoubt,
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
