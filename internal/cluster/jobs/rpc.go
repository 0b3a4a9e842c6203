package jobs

import (
	"context"
	"errors"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/indexes"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/throttle"
)

// An Operator serves an administrative request on one node, and collects the other nodes' parts with these
// methods.
const (
	repairMethod     rpc.Method[repairMessage, *repairMessage]              = "repair"
	keyCountMethod   rpc.Method[nsstats.CountRequest, nsstats.CountRequest] = "keys"
	namespacesMethod rpc.Method[rpc.Empty, *nsstats.Report]                 = "namespaces"
	indexesMethod    rpc.Method[rpc.Empty, *indexes.Report]                 = "indexes"
)

// reportTimeout limits the wait for a node's report on namespaces or indexes. A node that misses it is
// listed as unresponsive.
const reportTimeout = time.Second

var errStarting = errors.New("the node is starting")

// RegisterHandlers serves the calls of other nodes' Operators. It must be called before the
// network starts.
func (o *Operator) RegisterHandlers() {
	repairMethod.Handle(o.cfg.RPC, o.handleRepair)
	keyCountMethod.Handle(o.cfg.RPC, func(_ kv.NodeID, req nsstats.CountRequest) (nsstats.CountRequest, error) {
		if c := o.cfg.KeyCounter(); c != nil {
			return c.HandleCount(req)
		}
		return req, errStarting
	})
	namespacesMethod.Handle(o.cfg.RPC, func(from kv.NodeID, _ rpc.Empty) (*nsstats.Report, error) {
		if c := o.cfg.KeyCounter(); c != nil {
			return new(c.Report()), nil
		}
		if from == o.cfg.Self { // a starting node does not list itself as unresponsive
			return &nsstats.Report{}, nil
		}
		return nil, errStarting
	})
	indexesMethod.Handle(o.cfg.RPC, func(kv.NodeID, rpc.Empty) (*indexes.Report, error) {
		if m := o.cfg.Indexes(); m != nil {
			return new(m.Report()), nil
		}
		return nil, errStarting
	})
}

// fetchThrottledNodes lists the nodes that limit their copy rate at the moment.
func (o *Operator) fetchThrottledNodes(ctx context.Context, top *topology.Placement) (out []api.ThrottledNode) {
	ids := top.NodeIDs()
	full := len(FullReceivers(top, o.cfg.Nodes.IsFull)) > 0 // a full receiver rejects transfers; its disk is not slow
	for i, r := range throttle.FetchReports(ctx, o.cfg.RPC, ids, o.cfg.Nodes.IsReachable) {
		if r != nil && r.Rate > 0 {
			out = append(out, api.ThrottledNode{
				Node:         ids[i].String(),
				Rate:         r.Rate,
				LatencyRatio: r.LatencyRatio,
				Rebuilding:   r.Rebuilding,
				SlowDisk:     r.SlowReceiver && !full,
			})
		}
	}
	return out
}
