package jobs

import (
	"context"
	"sync"
	"time"

	"unkai/internal/core/topology"
)

// reportLimit is how long members are waited for that are to report something.
const reportLimit = time.Second

// reportsOf are what all nodes of a topology answer to a question, in its order; nil of those that do
// not. own is this node's.
func reportsOf[T any](ctx context.Context, o *Operator, top *topology.Topology, question string, own func() *T) []*T {
	ctx, cancel := context.WithTimeout(ctx, reportLimit)
	defer cancel()
	reports := make([]*T, len(top.Nodes))
	var all sync.WaitGroup
	for i, m := range top.Nodes {
		switch {
		case m.ID == o.cfg.Self:
			reports[i] = own()
		case o.cfg.Nodes.IsReachable(m.ID):
			all.Go(func() {
				if r := new(T); o.cfg.Nodes.Call(ctx, m.ID, question, struct{}{}, r) == nil {
					reports[i] = r
				}
			})
		}
	}
	all.Wait()
	return reports
}
