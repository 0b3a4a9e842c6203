package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

const joinMethod rpc.Method[joinMessage, *joinMessage] = "join"

// maxJoins limits the join requests that wait for a topology change. All nodes of a large cluster may restart
// together. Further requests are rejected at once, and their nodes retry.
const maxJoins = 1024

// joinMessage requests membership, or a new incarnation of a member. It is also the response, which holds either a
// topology that includes the node or the reason for a permanent rejection.
type joinMessage struct {
	Node   topology.Node `json:"node"`
	Rejoin bool          `json:"reborn,omitempty"`
	// NeedsCoverage means that the node has lost a disk, and has no topology with which to check that
	// other replicas hold its data. The receiver then refuses the rejoin while too few of those replicas serve.
	NeedsCoverage bool `json:"needs_coverage,omitempty"`
	// LostIncarnation is the incarnation that lost its data, or 0 if the node does not know.
	LostIncarnation kv.Incarnation `json:"lost,omitempty"`
	// BootID identifies the requesting process.
	BootID       uint64             `json:"run,omitempty"`
	Topology     *topology.Topology `json:"topology,omitempty"`
	RejectReason string             `json:"never,omitempty"`
}

const (
	// joinRetryDelay is the pause after a failed attempt to join or rejoin.
	joinRetryDelay = 500 * time.Millisecond
	// bootstrapGracePeriod is how long the other nodes of a new cluster may take to start before a
	// waiting node logs warnings. It gives an operator time to start the nodes by hand.
	bootstrapGracePeriod = 5 * time.Minute
	// ChangeTimeout limits how long a node tries to commit a topology change.
	ChangeTimeout = 10 * time.Second
	// A join waits joinDelayPerNode for each member, so that concurrent joins share one topology
	// change. The cost of a change grows with the number of members. Up to maxSmallCluster members, a
	// join does not wait.
	joinDelayPerNode = 4 * time.Millisecond
	// maxJoinDelay caps that wait, which counts against the timeout of the join request.
	maxJoinDelay = time.Second
	// joinLogAttempts is the number of failed attempts per log message.
	joinLogAttempts = 20
	maxWeight       = topology.MaxWeight
)

// joinCluster sends join requests to the seed nodes until one succeeds. rejoin requests a new incarnation. With
// --expect, nodes that find no cluster bootstrap one. It fails if ctx ends or this node was removed from the
// cluster. admit.go serves the requests.
func (st *Starter) joinCluster(ctx context.Context, rejoin bool) (*topology.Topology, error) {
	st.cfg.OnPhase("joining")
	if st.cfg.Expect > 0 {
		// The nodes of a new cluster choose its first topology with Paxos, and this node becomes an acceptor.
		if err := st.bootstrap.voter.startVoting(); err != nil {
			return nil, err
		}
	}
	start := time.Now()
	for attempt := 0; ; attempt++ {
		seeds := st.addrs.discoverSeeds(ctx)
		var errs []error
		for _, id := range st.joinCandidates(seeds) {
			top, err := st.joinAt(ctx, id, rejoin)
			if err == nil {
				return top, nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", st.addrs.seedName(seeds, id), err))
			if errors.Is(err, topology.ErrRemoved) {
				return nil, fmt.Errorf("join: %w", errors.Join(errs...))
			}
		}
		switch i := slices.IndexFunc(errs, isRefusal); {
		case i >= 0:
			st.cfg.OnPhase("joining: " + errs[i].Error())
		case st.cfg.Expect == 0:
			errs = append(errs, seedErrors(seeds, st.cfg.Self.ID)...)
			if len(errs) > 0 {
				st.cfg.OnPhase("joining: " + errs[0].Error())
			}
		case st.bootstrap.voter.hasSeenCluster():
			st.cfg.OnPhase("joining: " + errClusterExists.Error())
		default:
			top, err := st.bootstrap.tryBootstrap(ctx, seeds, time.Since(start))
			if top != nil {
				return top, nil
			}
			st.cfg.OnPhase("joining: " + err.Error())
			errs = []error{err} // the join errors only show that the seeds are not members either
		}
		err := fmt.Errorf("join: %w", errors.Join(errs...))
		switch {
		case attempt%joinLogAttempts != 0:
		case st.cfg.Expect > 0 && !rejoin && !st.bootstrap.voter.hasSeenCluster() &&
			time.Since(start) < bootstrapGracePeriod:
			st.cfg.Log.Info("waiting for the other nodes to create the cluster", "status", errors.Join(errs...))
		default:
			st.cfg.Log.Warn("cannot join the cluster yet; retrying",
				"err", err,
				"hint", "check that --join lists the --peer addresses of running nodes, and that all nodes use the same peer key or CA")
		}
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// isRefusal reports whether another node does not admit this one, which has no credentials.
func isRefusal(err error) bool { return errcode.Of(err) == errcode.PermissionDenied }

// joinAt exchanges addresses with one node, and sends it a join request. It returns the sealed topology.
func (st *Starter) joinAt(ctx context.Context, id kv.NodeID, rejoin bool) (*topology.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	h, err := st.heartbeats.exchangeHeartbeats(ctx, id, st.heartbeats.fullHeartbeat())
	if isRefusal(err) { // Only a node that has a cluster refuses
		st.bootstrap.voter.recordClusterSeen()
	}
	if err != nil {
		return nil, err
	}
	if err := st.heartbeats.applyHeartbeat(id, h); err != nil {
		return nil, err
	}
	if err := st.checkLevelBeforeJoin(ctx, id, h); err != nil {
		st.bootstrap.voter.recordClusterSeen()
		return nil, err
	}
	rejoin = rejoin || st.positions.IsOldCopy() // The directory may be a copy from before the first topology
	top, err := st.sendJoinRequest(ctx, id, joinMessage{Rejoin: rejoin, NeedsCoverage: rejoin && st.cfg.IsDurable})
	if err != nil {
		// A peer with an epoch belongs to a cluster. Suspend voting, so that this node does not bootstrap a second one.
		if h.Epoch > 0 {
			st.bootstrap.voter.recordClusterSeen()
		}
		return nil, err
	}
	if err := top.Seal(); err != nil {
		return nil, err
	}
	if _, ok := top.Node(st.cfg.Self.ID); !ok {
		return nil, errors.New("the returned topology does not include this node")
	}
	return top, nil
}

func (st *Starter) sendJoinRequest(ctx context.Context, id kv.NodeID, req joinMessage) (*topology.Topology, error) {
	req.Node, req.BootID = st.cfg.Self, st.network.BootID(st.cfg.Self.ID)
	resp, err := joinMethod.CallRemote(ctx, st.cfg.RPC, id, req)
	switch {
	case err != nil:
		return nil, err
	case resp.RejectReason != "":
		return nil, fmt.Errorf("node %v: %w", st.cfg.Self.ID, topology.ErrRemoved)
	case resp.Topology == nil:
		return nil, fmt.Errorf("node %v returned no topology", id)
	}
	return resp.Topology, nil
}
