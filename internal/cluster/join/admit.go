package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

const (
	// maxUnbatchedNodes is the size of the largest cluster in which a request does not wait for others.
	maxUnbatchedNodes = 16
	// In a larger one, a request waits joinDelayPerNode for each member, because the cost of a topology change grows
	// with their number.
	joinDelayPerNode = 4 * time.Millisecond
	// maxJoinDelay caps that wait, which counts against the timeout of the request.
	maxJoinDelay = time.Second
)

// Cluster is what an Admitter needs of the node's membership.Membership.
type Cluster interface {
	// Topology returns nil while this node is not a member.
	Topology() *topology.Topology
	ChangeTopology(context.Context, topology.Edit) (*topology.Topology, error)
	InServiceFunc(*topology.Topology) func(kv.NodeID) bool
}

// Admitter serves the requests of nodes that join or need a new incarnation. It is safe for concurrent use.
type Admitter struct {
	cluster Cluster

	// joins holds the nodes whose requests are pending. A change that admits one also admits the others, so nodes
	// that start together need only a few changes.
	joins   queue[topology.Node]
	rejoins rejoinQueue
}

// NewAdmitter returns an Admitter that gets no requests before Handle.
func NewAdmitter(cluster Cluster) *Admitter {
	return &Admitter{cluster: cluster, rejoins: rejoinQueue{proposing: make(chan struct{}, 1)}}
}

// Handle serves the requests that arrive at endpoint. Call it before the network starts.
func (a *Admitter) Handle(endpoint *rpc.Endpoint) {
	joinMethod.HandleBlocking(endpoint, maxJoins, a.onJoin)
}

func (a *Admitter) onJoin(from kv.NodeID, req Request) (*response, error) {
	if req.Node.ID != from {
		return nil, fmt.Errorf("node %v sent a join request for another node", from)
	}
	top, err := a.admitNode(&req)
	resp := &response{Node: req.Node, Topology: top}
	switch {
	case errors.Is(err, topology.ErrRemoved):
		resp.RejectReason = err.Error() // Unlike an error, it stops the node's retries
	case err != nil:
		return nil, err
	}
	return resp, nil
}

// admitNode adds the requesting node to the topology, or starts a new incarnation of it. With req.NeedsCoverage, it
// refuses a new incarnation while too few other replicas of the node's buckets serve.
func (a *Admitter) admitNode(req *Request) (*topology.Topology, error) {
	node := req.Node
	if node.ID == 0 || node.Weight < 1 || node.Weight > topology.MaxWeight {
		return nil, fmt.Errorf("a joining node needs an ID and a weight from 1 to %d", topology.MaxWeight)
	}
	if err := topology.CheckZone(node.Zone); err != nil {
		return nil, fmt.Errorf("joining node: %w", err)
	}
	current := a.cluster.Topology()
	if current == nil {
		return nil, fmt.Errorf("the contacted node is not a member yet")
	}
	// Finish before the caller times out. The request may already have waited in a queue.
	ctx, cancel := context.WithTimeout(context.Background(), peer.DefaultCallTimeout-peer.MaxQueueWait)
	defer cancel()
	if n, ok := current.Node(node.ID); ok && req.Rejoin {
		isServing := a.cluster.InServiceFunc(current)
		coversBucket := func(id kv.NodeID, _ kv.Bucket) bool { return isServing(id) }
		if req.NeedsCoverage && len(current.UncoveredBuckets(n.ID, coversBucket)) > 0 {
			return nil, errors.New("too few other replicas of the node's lost data are serving; start them, put the node's files back, or run 'unkai recover'")
		}
		// If the request names no incarnation, pin the current one. Another manager may admit the
		// node in the meantime, and the node may then be serving.
		// StartIncarnation fails if the given incarnation has ended, so a late request cannot end the next one.
		return a.StartIncarnation(ctx, node.ID, cmp.Or(req.LostIncarnation, n.Incarnation), req.BootID)
	}
	defer a.joins.add(node)()
	if err := a.waitForBatch(ctx); err != nil {
		return nil, err
	}
	top, err := a.cluster.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if _, ok := t.Node(node.ID); ok && req.Rejoin {
			return topology.Topology{}, errors.New("the node's membership has just changed; try again")
		}
		if n, ok := t.Node(node.ID); ok && n.Weight == node.Weight && n.Zone == node.Zone {
			return topology.Topology{}, topology.ErrNoChange // it joined in another node's batch, or this is a retry
		}
		return t.Join(node, a.listJoining(&t.View, node.ID)...)
	})
	if errors.Is(err, topology.ErrNoChange) {
		return a.cluster.Topology(), nil
	}
	return top, err
}

// IsBatched reports whether the cluster is so large that a member delays each request, in order to combine them.
func IsBatched(top *topology.Topology) bool { return len(top.Nodes) > maxUnbatchedNodes }

// waitForBatch delays a request in a large cluster, so that concurrent ones share a topology
// change.
func (a *Admitter) waitForBatch(ctx context.Context) error {
	top := a.cluster.Topology()
	if !IsBatched(top) {
		return nil
	}
	delay := min(time.Duration(len(top.Nodes))*joinDelayPerNode, maxJoinDelay)
	return wait.Sleep(ctx, delay)
}

// listJoining returns the nodes that wait to join t, other than except.
func (a *Admitter) listJoining(t *topology.View, except kv.NodeID) []topology.Node {
	return slices.DeleteFunc(a.joins.list(), func(n topology.Node) bool {
		_, isMember := t.Node(n.ID)
		return isMember || n.ID == except
	})
}
