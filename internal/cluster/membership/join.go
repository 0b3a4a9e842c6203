package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

const joinMethod rpc.Method[joinMessage, *joinMessage] = "join"

// maxJoins limits the join requests that wait for a topology change. It exceeds the number of
// nodes in a large cluster, because all of them may restart together.
const maxJoins = 1024

// joinMessage requests membership, or a new incarnation of a member. It is also the response, which
// holds either a topology that includes the node or the reason for a permanent rejection.
type joinMessage struct {
	Node   topology.Node `json:"node"`
	Rejoin bool          `json:"reborn,omitempty"`
	// NeedsCoverage means that the node has lost a disk, and has no topology with which to check that
	// other replicas hold its data.
	NeedsCoverage bool `json:"needs_coverage,omitempty"`
	// LostIncarnation is the incarnation that lost its data, or 0 if the node does not know.
	LostIncarnation unkai.Incarnation `json:"lost,omitempty"`
	// BootID identifies the requesting process. Earlier releases send 0.
	BootID       uint64             `json:"run,omitempty"`
	Topology     *topology.Topology `json:"topology,omitempty"`
	RejectReason string             `json:"never,omitempty"`
}

const (
	joinRetryDelay = 500 * time.Millisecond
	// bootstrapGracePeriod is how long the other nodes of a new cluster may take to start before a
	// waiting node logs warnings.
	bootstrapGracePeriod = 5 * time.Minute
	// ChangeTimeout limits how long a node tries to commit a topology change.
	ChangeTimeout = 10 * time.Second
	// A join waits batchDelayPerNode for each member, so that concurrent joins share one topology
	// change. The cost of a change grows with the number of members.
	batchDelayPerNode = 4 * time.Millisecond
	maxBatchDelay     = time.Second
	maxWeight         = topology.MaxWeight
)

// joinCluster sends join requests to the seed nodes until one succeeds. rejoin requests a new
// incarnation. With --expect, nodes that find no cluster bootstrap one. It fails if ctx ends or
// this node was removed from the cluster.
func (m *Membership) joinCluster(ctx context.Context, rejoin bool) (*topology.Topology, error) {
	m.cfg.OnPhase("joining")
	if m.cfg.Expect > 0 {
		if err := m.voter.startVoting(); err != nil {
			return nil, err
		}
	}
	start := time.Now()
	for attempt := 0; ; attempt++ {
		seeds := m.discoverSeeds(ctx)
		var errs []error
		for _, id := range m.joinCandidates(seeds) {
			top, err := m.joinAt(ctx, id, rejoin)
			if err == nil {
				return top, nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", m.seedName(seeds, id), err))
			if errors.Is(err, topology.ErrRemoved) {
				return nil, fmt.Errorf("join: %w", errors.Join(errs...))
			}
		}
		switch {
		case m.cfg.Expect == 0:
			errs = append(errs, seedErrors(seeds, m.cfg.Self.ID)...)
		case m.voter.hasSeenCluster():
			m.cfg.OnPhase("joining: " + errClusterExists.Error())
		default:
			top, err := m.tryBootstrap(ctx, seeds, time.Since(start))
			if top != nil {
				return top, nil
			}
			m.cfg.OnPhase("joining: " + err.Error())
			errs = []error{err} // the join errors only show that the seeds are not members either
		}
		err := fmt.Errorf("join: %w", errors.Join(errs...))
		switch {
		case attempt%20 != 0:
		case m.cfg.Expect > 0 && !rejoin && !m.voter.hasSeenCluster() && time.Since(start) < bootstrapGracePeriod:
			m.cfg.Log.Info("waiting for the other nodes to create the cluster", "status", errors.Join(errs...))
		default:
			m.cfg.Log.Warn("cannot join the cluster yet; retrying", "err", err,
				"hint", "check that --join lists the --peer addresses of running nodes, and that all nodes use the same peer key or CA")
		}
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

func (m *Membership) joinAt(ctx context.Context, id unkai.NodeID, rejoin bool) (*topology.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	h, err := m.exchangeHeartbeats(ctx, id, m.fullHeartbeat())
	if err != nil && !errors.Is(err, rpc.ErrEmptyResponse) {
		return nil, err
	}
	if h != nil {
		err := m.applyHeartbeat(id, h)
		if rejoin && errors.Is(err, datadir.ErrStaleCopy) { // its clock was ahead; it rejoins anyway
			err = m.book.AnnounceSelf(m.cfg.Address(), m.cfg.Clock.System())
		}
		if err != nil {
			return nil, err
		}
	}
	top, err := m.sendJoinRequest(ctx, id, joinMessage{Rejoin: rejoin, NeedsCoverage: rejoin && m.cfg.IsDurable})
	if err != nil {
		if h != nil && h.Epoch > 0 {
			m.voter.recordClusterSeen()
		}
		return nil, err
	}
	if err := top.Seal(); err != nil {
		return nil, err
	}
	if _, ok := top.Node(m.cfg.Self.ID); !ok {
		return nil, errors.New("the returned topology does not include this node")
	}
	return top, nil
}

func (m *Membership) sendJoinRequest(ctx context.Context, id unkai.NodeID, req joinMessage) (*topology.Topology, error) {
	req.Node, req.BootID = m.cfg.Self, m.network.BootID(m.cfg.Self.ID)
	resp, err := joinMethod.CallRemote(ctx, m.cfg.RPC, id, req)
	switch {
	case err != nil:
		return nil, err
	case resp.RejectReason != "":
		return nil, fmt.Errorf("node %v: %w", m.cfg.Self.ID, topology.ErrRemoved)
	case resp.Topology == nil:
		return nil, fmt.Errorf("node %v returned no topology", id)
	}
	return resp.Topology, nil
}

func (m *Membership) onJoin(from unkai.NodeID, req joinMessage) (*joinMessage, error) {
	if req.Node.ID != from {
		return nil, fmt.Errorf("node %v sent a join request for another node", from)
	}
	top, err := m.admitNode(&req)
	resp := &joinMessage{Node: req.Node, Topology: top}
	switch {
	case errors.Is(err, topology.ErrRemoved):
		resp.RejectReason = err.Error()
	case err != nil:
		return nil, err
	}
	return resp, nil
}

// errNoChange aborts a topology change that is not needed.
var errNoChange = errors.New("nothing to change")

// admitNode adds the requesting node to the topology, or starts a new incarnation of it.
func (m *Membership) admitNode(req *joinMessage) (*topology.Topology, error) {
	node := req.Node
	if node.ID == 0 || node.Weight < 1 || node.Weight > maxWeight {
		return nil, fmt.Errorf("a joining node needs an ID and a weight from 1 to %d", maxWeight)
	}
	if err := topology.CheckZone(node.Zone); err != nil {
		return nil, fmt.Errorf("joining node: %w", err)
	}
	current := m.Topology()
	if current == nil {
		return nil, fmt.Errorf("the contacted node is not a member yet")
	}
	// Finish before the caller times out. The request may already have waited in a queue.
	ctx, cancel := context.WithTimeout(context.Background(), peer.DefaultCallTimeout-peer.MaxQueueWait)
	defer cancel()
	if n, ok := current.Node(node.ID); ok && req.Rejoin {
		isServing := m.InServiceFunc(current)
		if req.NeedsCoverage && len(current.UncoveredBuckets(n.ID, func(id unkai.NodeID, _ unkai.Bucket) bool { return isServing(id) })) > 0 {
			return nil, errors.New("too few other replicas of the node's lost data are serving; start them, put the node's files back, or run 'unkai recover'")
		}
		// If the request names no incarnation, pin the current one. Another manager may admit the
		// node in the meantime, and the node may then be serving.
		return m.startIncarnation(ctx, node.ID, cmp.Or(req.LostIncarnation, n.Incarnation), req.BootID)
	}
	defer m.joins.add(node)()
	if err := m.waitForBatch(ctx); err != nil {
		return nil, err
	}
	top, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if _, ok := t.Node(node.ID); ok && req.Rejoin {
			return topology.Topology{}, errors.New("the node's membership has just changed; try again")
		}
		if n, ok := t.Node(node.ID); ok && n.Weight == node.Weight && n.Zone == node.Zone {
			return topology.Topology{}, errNoChange // it joined in another node's batch, or this is a retry
		}
		return t.Join(node, m.joins.nonMembers(t, node.ID)...)
	})
	if errors.Is(err, errNoChange) {
		return m.Topology(), nil
	}
	return top, err
}

// waitForBatch delays a request in a large cluster, so that concurrent ones share a topology
// change.
func (m *Membership) waitForBatch(ctx context.Context) error {
	if n := len(m.Topology().Nodes); n > maxSmallCluster && wait.Sleep(ctx, min(time.Duration(n)*batchDelayPerNode, maxBatchDelay)) != nil {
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
func (j *joinQueue) nonMembers(t *topology.Topology, except unkai.NodeID) (out []topology.Node) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, n := range j.nodes {
		if _, member := t.Node(n.ID); !member && n.ID != except {
			out = append(out, n)
		}
	}
	return out
}
