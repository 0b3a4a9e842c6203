package controller

import (
	"context"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

// Every node serves these methods for the controller.
const (
	// ReportMethod returns a node's state and load. The request is an empty report.
	ReportMethod rpc.Method[NodeReport, *NodeReport] = "load"
	// ProgressMethod returns a node's transfer progress. It fails if the node has not reached the
	// epoch in the request.
	ProgressMethod rpc.Method[TransferProgress, *TransferProgress] = "settled"
)

// loadTimeout is the limit that Nodes.FetchLoads guarantees. A node that misses it counts as not alive.
const loadTimeout = time.Second

// NodeReport is the state and load of one node. The controller and package jobs plan with it, and 'unkai
// nodes' lists it.
type NodeReport struct {
	topology.NodeLoad
	State  string `json:"state"` // why the node is not serving normally; empty if it is
	Items  int64  `json:"items"`
	Epoch  uint32 `json:"epoch"`
	Listen string `json:"listen"`
	HTTP   string `json:"http"`
	// HandoffPending means that the node may have always-writable records that other nodes still need.
	// That includes a closed hint store, which may hold hints from before a restart.
	HandoffPending bool `json:"keeps,omitempty"`
	// The remaining fields are those of api.Node.
	ClientAddresses api.ClientAddresses `json:"client_addresses,omitzero"`
	RedisProblems   []string            `json:"redis_problems,omitempty"`
}

// Members is this node's view of the cluster.
type Members interface {
	Topology() *topology.Topology
	IsReachable(id kv.NodeID) bool
	InServiceFunc(top *topology.Topology) func(kv.NodeID) bool
}

// Client implements Nodes with calls to the members.
type Client struct {
	Members
	RPC *rpc.Endpoint
}

// FetchLoads implements Nodes.
func (c Client) FetchLoads(ctx context.Context, top *topology.Topology) []topology.NodeLoad {
	ids := top.NodeIDs()
	loads := make([]topology.NodeLoad, len(ids))
	for i, r := range ReportMethod.CallAll(ctx, c.RPC, ids, nil, loadTimeout, NodeReport{}) {
		if r != nil {
			loads[i] = r.NodeLoad
		}
		loads[i].Node, loads[i].Alive = ids[i], r != nil
	}
	return loads
}

// FetchTransferProgress implements Nodes.
func (c Client) FetchTransferProgress(ctx context.Context, id kv.NodeID, e kv.Epoch) *TransferProgress {
	p, err := ProgressMethod.Call(ctx, c.RPC, id, TransferProgress{Epoch: e})
	if err != nil || p.Epoch != e {
		return nil
	}
	return p
}

// IsStillDraining implements Nodes.
func (c Client) IsStillDraining(ctx context.Context, id kv.NodeID, e kv.Epoch, timedOut bool) bool {
	r, _ := ReportMethod.Call(ctx, c.RPC, id, NodeReport{}) // nil on failure; the next poll retries
	return r.isDraining(e, timedOut, c.Topology().MayHaveEventualRecords())
}

// isDraining reports whether a drained node must remain a member; r is nil if it did not respond. If
// always-writable keys may exist, a node that has not reached the epoch must remain even after the drain timeout,
// because it does not know yet that it has to hand off its records. checkDraining does not wait for one that it
// knows to be unreachable or slow.
func (r *NodeReport) isDraining(e kv.Epoch, timedOut, mayHaveEventualRecords bool) bool {
	if r == nil || r.Epoch < uint32(e) {
		return !timedOut || mayHaveEventualRecords
	}
	return r.HandoffPending || (!timedOut && r.Clients > 0)
}
