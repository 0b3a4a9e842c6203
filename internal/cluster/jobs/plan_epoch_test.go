package jobs

import (
	"errors"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A job that gives up lost replicas can replace a cancelled job. It must still do only what the operator has reviewed.
func TestOutdatedPlanStartsNoJob(t *testing.T) {
	for _, isCancelling := range []bool{false, true} {
		o, top := newTestOperator(t, 4, 1)
		apply := newApplier(t, top)
		if isCancelling {
			apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{5}}, nil, 1))
			apply(top.CancelJob())
		}
		o.cfg.Nodes.(reportingNodes).reachable[4] = false
		req := jobRequest("detach", kv.NodeID(4).String())
		req.GiveUpLost = true
		req.Force = true
		req.Epoch = uint32(top.Epoch)
		apply(top.Join(topology.Node{ID: 6, Weight: 1}))
		if _, err := o.StartJob(t.Context(), req); !errors.Is(err, api.ErrTopologyChanged) {
			t.Fatalf("cancelling: %t: got %v, want a request to review a new plan", isCancelling, err)
		}
		req.Epoch = uint32(top.Epoch)
		if _, err := o.StartJob(t.Context(), req); err != nil {
			t.Errorf("cancelling: %t: with a current plan: %v", isCancelling, err)
		}
	}
}
