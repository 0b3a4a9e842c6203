package join

import (
	"context"
	"errors"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// rejoinQueue holds the pending requests of members that lost their data and need a new incarnation. One topology
// change fulfills all of them.
//
// Only a later process of a node may end an incarnation under which the node may be serving. Three
// rules ensure that:
//
//   - A request names the lost incarnation, and has no effect once that incarnation has ended.
//   - Only a change that was proposed after the request arrived fulfills it, so no earlier process
//     has served under the new incarnation.
//   - A request is canceled when its process is replaced, because the next one may have its disk
//     back.
type rejoinQueue struct {
	queue[*rejoinRequest]
	proposing chan struct{} // semaphore held while committing a change; guards rejoinRequest.fulfilled
}

type rejoinRequest struct {
	ctx       context.Context // ends when the requester times out
	cancel    context.CancelFunc
	id        kv.NodeID
	bootID    uint64         // of the requester; 0 for this node, and if the request has none
	lost      kv.Incarnation // 0 matches any incarnation
	fulfilled bool
}

// errIncarnationEnded means that the node must retry with its current incarnation.
var errIncarnationEnded = errors.New("the incarnation that was lost has ended already")

// StartIncarnation commits a new incarnation of a member, and of all others that are waiting for
// one. It fails if the incarnation lost has ended, unless lost is 0. bootID is that of the requesting process, or 0
// for this node.
func (a *Admitter) StartIncarnation(
	ctx context.Context, id kv.NodeID, lost kv.Incarnation, bootID uint64,
) (*topology.Topology, error) {
	req := &rejoinRequest{id: id, bootID: bootID, lost: lost}
	req.ctx, req.cancel = context.WithCancel(ctx)
	defer req.cancel()
	defer a.rejoins.add(req)()
	if err := a.waitForBatch(req.ctx); err != nil {
		return nil, err
	}
	select {
	case a.rejoins.proposing <- struct{}{}:
		defer func() { <-a.rejoins.proposing }()
	case <-req.ctx.Done():
		return nil, req.ctx.Err()
	}
	if req.fulfilled {
		return a.cluster.Topology(), nil
	}
	var batch []*rejoinRequest
	top, err := a.cluster.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if _, member := t.Node(id); !member {
			return t.StartNewIncarnation(id) // returns ErrRemoved, which stops the node's retries
		}
		batch = a.rejoins.validRequests(&t.View)
		if !slices.Contains(batch, req) {
			return topology.Topology{}, errIncarnationEnded
		}
		var ids []kv.NodeID
		for _, req := range batch {
			if !slices.Contains(ids, req.id) { // a node may have two pending requests
				ids = append(ids, req.id)
			}
		}
		return t.StartNewIncarnation(ids...)
	})
	if err != nil {
		return nil, err
	}
	for _, req := range batch {
		req.fulfilled = true
	}
	return top, nil
}

// CancelSuperseded cancels the requests of a node's processes other than bootID.
func (a *Admitter) CancelSuperseded(id kv.NodeID, bootID uint64) {
	for _, req := range a.rejoins.list() {
		if req.id == id && req.bootID != 0 && bootID != 0 && req.bootID != bootID {
			req.cancel()
		}
	}
}

// validRequests returns the requests that the successor of t can fulfill.
func (r *rejoinQueue) validRequests(t *topology.View) (out []*rejoinRequest) {
	for _, req := range r.list() {
		if n, ok := t.Node(req.id); ok && (req.lost == 0 || req.lost == n.Incarnation) && req.ctx.Err() == nil {
			out = append(out, req)
		}
	}
	return out
}
