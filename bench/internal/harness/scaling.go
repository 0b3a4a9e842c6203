package harness

import (
	"context"

	"unkai/bench/internal/load"
)

// ConnsPerNode is the number of concurrent requests for each node in MeasureScaling.
const ConnsPerNode = 32

// MeasureScaling fills the running clusters with values of 100 bytes, applies their CPU quotas, and
// measures gets and sets. With goClient, it also measures both through the Go client. It returns
// the loads with their results.
func (e *Env) MeasureScaling(ctx context.Context, plan Schedule, keys int, goClient bool) ([]Load, []Results, error) {
	set := load.Request{Op: load.Set, Size: 100}
	if _, err := e.Fill(ctx, 0, keys, set.WithKey); err != nil {
		return nil, nil, err
	}
	for _, s := range e.servers {
		if err := s.LimitCPU(); err != nil {
			return nil, nil, err
		}
	}
	gets, sets := load.Random(set.WithOp(load.Get), keys), load.Random(set, keys)
	loads := []Load{{Name: "Gets", Workload: gets}, {Name: "Sets", Workload: sets}}
	if goClient {
		loads = append(loads,
			Load{Name: "Gets with the Go client", Workload: gets, GoClient: true},
			Load{Name: "Sets with the Go client", Workload: sets, GoClient: true})
	}
	plan.Conns, plan.PerNode = ConnsPerNode, true
	results, err := e.Compare(ctx, plan, loads...)
	return loads, results, err
}
