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
	"unkai/internal/replication/throttle"
)

// RunSampler takes a sample of what clients do, again and again until ctx ends.
func (p *Components) RunSampler(ctx context.Context, now func() int64) {
	tick := time.NewTicker(activity.SampleSeconds * time.Second)
	defer tick.Stop()
	var before activity.Sample
	var mark throttle.LatencyCursor
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		counted, s := p.counted(), activity.Sample{}
		for i := range counted {
			s[i] = max(0, counted[i]-before[i]) // stats reset begins them anew
		}
		reads, writes := p.Throttle.LatencySince(&mark)
		s[3], s[4] = reads.P99.Microseconds(), writes.P99.Microseconds()
		p.History.Add(s, now())
		before = counted
	}
}

// counted are the reads, writes and failures of clients since the start.
func (p *Components) counted() (s activity.Sample) {
	if p.Clients == nil {
		return s
	}
	all := p.Clients.Stats()
	s[0], s[2] = all.Commands["cmd_get"], all.Failures
	for _, name := range [...]string{"cmd_set", "cmd_touch", "delete_hits", "delete_misses", "incr_hits", "incr_misses", "decr_hits", "decr_misses"} {
		s[1] += all.Commands[name]
	}
	return s
}

func (n *Members) handleHistory(unkai.NodeID, rpc.Empty) (*activity.Samples, error) {
	if p := n.self.serving(); p != nil {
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
	m := s.Members
	top := m.Topology()
	if top == nil {
		return api.History{}, jobs.ErrNoTopology
	}
	s.history.mu.Lock()
	defer s.history.mu.Unlock()
	if time.Since(s.history.at) < activity.SampleSeconds*time.Second/2 {
		return s.history.told, nil
	}
	out, ids := api.History{SampleSeconds: activity.SampleSeconds, Nodes: []api.NodeHistory{}}, top.NodeIDs()
	for i, a := range historyMethod.CallAll(ctx, m.rpc, ids, nil, askLimit, rpc.Empty{}) {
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
