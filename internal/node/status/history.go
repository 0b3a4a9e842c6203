package status

import (
	"context"
	"sync"
	"time"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/peer/rpc"
)

func (s *Reporter) handleHistory(unkai.NodeID, rpc.Empty) (*activity.Samples, error) {
	if p := s.servingSources(); p != nil {
		return new(p.History.All()), nil
	}
	return &activity.Samples{}, nil
}

// history is what was told last, so that nodes are asked once however many look.
type history struct {
	mu   sync.Mutex
	at   time.Time
	told api.History
}

// History implements api.Cluster.
func (s *Reporter) History(ctx context.Context) (api.History, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.History{}, jobs.ErrNoTopology
	}
	s.history.mu.Lock()
	defer s.history.mu.Unlock()
	if time.Since(s.history.at) < activity.SampleSeconds*time.Second/2 {
		return s.history.told, nil
	}
	out, ids := api.History{SampleSeconds: activity.SampleSeconds, Nodes: []api.NodeHistory{}}, top.NodeIDs()
	for i, a := range historyMethod.CallAll(ctx, s.RPC, ids, nil, callTimeout, rpc.Empty{}) {
		if a == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
			continue
		}
		n := api.NodeHistory{Node: ids[i].String(), EndedAt: a.EndedAt}
		for at, to := range [...]*[]int64{&n.Reads, &n.Writes, &n.Failures, &n.ReadP99, &n.WriteP99} {
			*to = make([]int64, len(a.Samples))
			for j := range a.Samples {
				(*to)[j] = a.Samples[j][at]
			}
		}
		out.Nodes = append(out.Nodes, n)
	}
	if ctx.Err() == nil { // else who asked has left before all had answered
		s.history.at, s.history.told = time.Now(), out
	}
	return out, nil
}
