package startup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/cluster/join"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

const (
	// retryDelay is the pause after a failed attempt to join, to rejoin or to raise the level.
	retryDelay = 500 * time.Millisecond
	// bootstrapGracePeriod is how long the other nodes of a new cluster may take to start before a
	// waiting node logs warnings. It gives an operator time to start the nodes by hand.
	bootstrapGracePeriod = 5 * time.Minute
	// joinLogAttempts is the number of failed attempts per log message.
	joinLogAttempts = 20
)

// joinCluster sends join requests to the seed nodes until one succeeds. rejoin requests a new incarnation. With
// --expect, nodes that find no cluster bootstrap one. It fails if ctx ends or this node was removed from the
// cluster. Package join serves the requests.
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
		seeds := st.steps.DiscoverSeeds(ctx)
		var errs []error
		for _, id := range st.joinCandidates(seeds) {
			top, err := st.joinAt(ctx, id, rejoin)
			if err == nil {
				return top, nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", st.seedName(seeds, id), err))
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
		if wait.Sleep(ctx, retryDelay) != nil {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// isRefusal reports whether another node has refused to admit this one. Only a node that connects without a peer key or
// certificate needs that admission (auth.Authenticator.AdmitPeer).
func isRefusal(err error) bool { return errcode.Of(err) == errcode.PermissionDenied }

// joinAt exchanges addresses with one node, and sends it a join request. It returns the sealed topology.
func (st *Starter) joinAt(ctx context.Context, id kv.NodeID, rejoin bool) (*topology.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, membership.ChangeTimeout)
	defer cancel()
	greeting, err := st.steps.Greet(ctx, id)
	if isRefusal(err) { // Only a node that has a cluster refuses
		st.bootstrap.voter.recordClusterSeen()
	}
	if err != nil {
		return nil, err
	}
	if err := st.checkLevelBeforeJoin(ctx, id, greeting); err != nil {
		st.bootstrap.voter.recordClusterSeen()
		return nil, err
	}
	rejoin = rejoin || st.positions.IsOldCopy() // The directory may be a copy from before the first topology
	// With NeedsCoverage, the member refuses the rejoin while too few other replicas of the lost data are serving.
	top, err := st.sendJoinRequest(ctx, id, join.Request{Rejoin: rejoin, NeedsCoverage: rejoin && st.cfg.IsDurable})
	if err != nil {
		// A peer with an epoch belongs to a cluster. Suspend voting, so that this node does not bootstrap a second one.
		if greeting.Epoch > 0 {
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

func (st *Starter) sendJoinRequest(ctx context.Context, id kv.NodeID, req join.Request) (*topology.Topology, error) {
	req.Node, req.BootID = st.cfg.Self, st.members.Network().BootID(st.cfg.Self.ID)
	return join.Send(ctx, st.cfg.RPC, id, req)
}

// joinCandidates returns the other seed nodes, preceded by a member that has contacted this node.
func (st *Starter) joinCandidates(seeds []membership.Seed) (out []kv.NodeID) {
	if id := st.steps.TakeContact(); id != 0 {
		out = append(out, id)
	}
	for _, s := range seeds {
		for _, id := range s.Nodes {
			if id != st.cfg.Self.ID && !slices.Contains(out, id) {
				out = append(out, id)
			}
		}
	}
	return out
}

// seedName returns the --join address at which a node was found, or else its last known address.
func (st *Starter) seedName(seeds []membership.Seed, id kv.NodeID) string {
	for _, s := range seeds {
		if slices.Contains(s.Nodes, id) {
			return s.Name
		}
	}
	return st.members.PeerAddr(id)
}

// seedErrors returns an error for each seed that leads to no other node.
func seedErrors(seeds []membership.Seed, self kv.NodeID) (errs []error) {
	for _, s := range seeds {
		switch {
		case s.Err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", s.Name, s.Err))
		case len(s.Nodes) == 1 && s.Nodes[0] == self:
			errs = append(errs, fmt.Errorf(
				"%s: this is the node's own address; to create a cluster from nodes with the same --join, set --expect",
				s.Name))
		}
	}
	return errs
}
