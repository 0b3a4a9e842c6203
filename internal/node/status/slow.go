package status

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/node/activity"
	"unkai/internal/node/jobs"
	"unkai/internal/peer"
)

// slow is the question and the answer of that name.
type slow struct {
	Above      time.Duration        `json:"above,omitempty"` // of a question: from now on, unless it is 0
	Operations []activity.Operation `json:"operations,omitempty"`
}

const (
	// leastSlow is what can be told apart.
	leastSlow = time.Millisecond
	// maxSlow is how many operations of the whole cluster are told.
	maxSlow = 64
)

func (n *Nodes) slow(q slow) (*slow, error) {
	p := n.self.serving()
	if p == nil {
		return nil, fmt.Errorf("not ready: %s", n.self.Phase())
	}
	if q.Above != 0 {
		p.Slow.SetAbove(max(q.Above, leastSlow))
	}
	return &slow{p.Slow.Above(), p.Slow.Last()}, nil
}

func (n *Nodes) onSlow(_ unkai.NodeID, question json.RawMessage) (any, error) {
	var q slow
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	return n.slow(q)
}

// Slow implements api.Cluster.
func (s *Status) Slow(ctx context.Context, above time.Duration) (api.Slow, error) {
	m := s.Members
	top := m.Topology()
	if top == nil {
		return api.Slow{}, jobs.ErrNoTopology
	}
	if above != 0 && above < leastSlow {
		return api.Slow{}, fmt.Errorf("%w: the threshold %v is below the minimum of %v", api.ErrBadRequest, above, leastSlow)
	}
	out, ids := api.Slow{Operations: []api.SlowOperation{}}, top.IDs()
	for i, a := range peer.Each(ctx, ids, askLimit, func(ctx context.Context, id unkai.NodeID) *slow {
		if id == m.self.ID {
			a, _ := m.slow(slow{Above: above})
			return a
		}
		a := &slow{}
		if m.Ask(ctx, id, "slow", slow{Above: above}, a) != nil {
			return nil
		}
		return a
	}) {
		if a == nil {
			out.Silent = append(out.Silent, ids[i].String())
			continue
		}
		if ids[i] == m.self.ID {
			out.Above = a.Above.Seconds()
		}
		for j := range a.Operations {
			out.Operations = append(out.Operations, slowOperation(ids[i], &a.Operations[j]))
		}
	}
	slices.SortStableFunc(out.Operations, func(a, b api.SlowOperation) int { return cmp.Compare(b.Ended, a.Ended) })
	out.Operations = out.Operations[:min(len(out.Operations), maxSlow)]
	return out, nil
}

func slowOperation(node unkai.NodeID, o *activity.Operation) api.SlowOperation {
	seconds := func(ms int64) float64 { return float64(ms) / 1000 }
	out := api.SlowOperation{
		Ended: o.At, Node: node.String(), Kind: o.Kind, Key: string(o.Key), Seconds: seconds(o.Took), Queue: seconds(o.Queue),
		Store: seconds(o.Store), Replicas: seconds(o.Replicas), Asked: o.Asked, Failed: o.Error, InDoubt: o.InDoubt,
	}
	switch {
	case o.Last == 0:
	case o.Away:
		out.Coordinator = o.Last.String()
	default:
		out.Last = o.Last.String()
	}
	return out
}
