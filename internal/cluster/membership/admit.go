package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// admitter serves the requests of nodes that join or need a new incarnation. Any member can admit a node, by
// proposing a topology change. join.go has the requesting side.
type admitter struct {
	*env
	live   *liveness
	source *topologySource

	joins   joinQueue
	rejoins rejoinQueue
}

func (a *admitter) onJoin(from kv.NodeID, req joinMessage) (*joinMessage, error) {
	if req.Node.ID != from {
		return nil, fmt.Errorf("node %v sent a join request for another node", from)
	}
	top, err := a.admitNode(&req)
	resp := &joinMessage{Node: req.Node, Topology: top}
	switch {
	case errors.Is(err, topology.ErrRemoved):
		resp.RejectReason = err.Error() // Unlike an error, it stops the node's retries
	case err != nil:
		return nil, err
	}
	return resp, nil
}

// errNoChange aborts a topology change that is not needed.
var errNoChange = errors.New("nothing to change")

// admitNode adds the requesting node to the topology, or starts a new incarnation of it. With req.NeedsCoverage, it
// refuses a new incarnation while too few other replicas of the node's buckets serve.
func (a *admitter) admitNode(req *joinMessage) (*topology.Topology, error) {
	node := req.Node
	if node.ID == 0 || node.Weight < 1 || node.Weight > maxWeight {
		return nil, fmt.Errorf("a joining node needs an ID and a weight from 1 to %d", maxWeight)
	}
	if err := topology.CheckZone(node.Zone); err != nil {
		return nil, fmt.Errorf("joining node: %w", err)
	}
	current := a.source.Topology()
	if current == nil {
		return nil, fmt.Errorf("the contacted node is not a member yet")
	}
	// Finish before the caller times out. The request may already have waited in a queue.
	ctx, cancel := context.WithTimeout(context.Background(), peer.DefaultCallTimeout-peer.MaxQueueWait)
	defer cancel()
	if n, ok := current.Node(node.ID); ok && req.Rejoin {
		isServing := a.live.InServiceFunc(current)
		coversBucket := func(id kv.NodeID, _ kv.Bucket) bool { return isServing(id) }
		if req.NeedsCoverage && len(current.UncoveredBuckets(n.ID, coversBucket)) > 0 {
			return nil, errors.New("too few other replicas of the node's lost data are serving; start them, put the node's files back, or run 'unkai recover'")
		}
		// If the request names no incarnation, pin the current one. Another manager may admit the
		// node in the meantime, and the node may then be serving.
		// startIncarnation fails if the given incarnation has ended, so a late request cannot end the next one.
		return a.startIncarnation(ctx, node.ID, cmp.Or(req.LostIncarnation, n.Incarnation), req.BootID)
	}
	defer a.joins.add(node)()
	if err := a.waitForBatch(ctx); err != nil {
		return nil, err
	}
	top, err := a.source.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if _, ok := t.Node(node.ID); ok && req.Rejoin {
			return topology.Topology{}, errors.New("the node's membership has just changed; try again")
		}
		if n, ok := t.Node(node.ID); ok && n.Weight == node.Weight && n.Zone == node.Zone {
			return topology.Topology{}, errNoChange // it joined in another node's batch, or this is a retry
		}
		return t.Join(node, a.joins.nonMembers(&t.View, node.ID)...)
	})
	if errors.Is(err, errNoChange) {
		return a.source.Topology(), nil
	}
	return top, err
}

// waitForBatch delays a request in a large cluster, so that concurrent ones share a topology
// change.
func (a *admitter) waitForBatch(ctx context.Context) error {
	n := len(a.source.Topology().Nodes)
	if n <= maxSmallCluster {
		return nil
	}
	delay := min(time.Duration(n)*joinDelayPerNode, maxJoinDelay)
	if wait.Sleep(ctx, delay) != nil {
		return ctx.Err()
	}
	return nil
}

// joinQueue holds the nodes whose join requests are pending. A change that admits one also admits
// the others, so nodes that start together need only a few changes.
type joinQueue struct {
	mu    sync.Mutex
	nodes []topology.Node
}

// add queues n until the returned function is called.
func (j *joinQueue) add(n topology.Node) (remove func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.nodes = append(j.nodes, n)
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		i := slices.IndexFunc(j.nodes, func(m topology.Node) bool { return m.ID == n.ID })
		j.nodes = slices.Delete(j.nodes, i, i+1)
	}
}

// nonMembers returns the queued nodes that are not in t, other than except.
func (j *joinQueue) nonMembers(t *topology.View, except kv.NodeID) (out []topology.Node) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, n := range j.nodes {
		if _, member := t.Node(n.ID); !member && n.ID != except {
			out = append(out, n)
		}
	}
	return out
}
