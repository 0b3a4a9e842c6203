// Package join is the protocol by which a node becomes a member, or starts a new incarnation after it has lost its
// data. The node calls [Send], and the [Admitter] of any member proposes the topology change. Package startup decides
// when to send a request, and to which member.
//
// # Invariants
//
//   - A delayed request never ends an incarnation under which the node may be serving (incarnation.go).
//
// # Goroutines and locks
//
// Each request waits in its own goroutine. Each queue has a mutex, which is never held during an RPC. The
// rejoinQueue.proposing semaphore is held across a topology change, and so is acquired before the manager's locks and
// rejoinQueue.mu.
package join

import (
	"context"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

const joinMethod rpc.Method[Request, *response] = "join"

// maxJoins limits the join requests that wait for a topology change. All nodes of a large cluster may restart
// together. Further requests are rejected at once, and their nodes retry.
const maxJoins = 1024

// Request asks for membership, or for a new incarnation of a member.
type Request struct {
	Node   topology.Node `json:"node"`
	Rejoin bool          `json:"reborn,omitempty"`
	// NeedsCoverage means that the node has lost a disk, and has no topology with which to check that
	// other replicas hold its data. The receiver then refuses the rejoin while too few of those replicas serve.
	NeedsCoverage bool `json:"needs_coverage,omitempty"`
	// LostIncarnation is the incarnation that lost its data, or 0 if the node does not know.
	LostIncarnation kv.Incarnation `json:"lost,omitempty"`
	// BootID identifies the requesting process.
	BootID uint64 `json:"run,omitempty"`
}

// response holds either a topology that includes the node or the reason for a permanent rejection.
type response struct {
	Node         topology.Node      `json:"node"`
	Topology     *topology.Topology `json:"topology,omitempty"`
	RejectReason string             `json:"never,omitempty"`
}

// Send returns the topology in which a member has fulfilled req. That topology is not sealed yet. Send fails with
// topology.ErrRemoved if a retry cannot succeed.
func Send(ctx context.Context, endpoint *rpc.Endpoint, member kv.NodeID, req Request) (*topology.Topology, error) {
	resp, err := joinMethod.CallRemote(ctx, endpoint, member, req)
	switch {
	case err != nil:
		return nil, err
	case resp.RejectReason != "":
		return nil, fmt.Errorf("node %v: %w", req.Node.ID, topology.ErrRemoved)
	case resp.Topology == nil:
		return nil, fmt.Errorf("node %v returned no topology", member)
	}
	return resp.Topology, nil
}
