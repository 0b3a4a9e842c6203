package startup

import (
	"context"
	"errors"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/cluster/join"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

const (
	// After a rejoin, each attempt to fetch its topology takes at most fetchTimeout.
	fetchTimeout    = time.Second
	fetchRetryDelay = 50 * time.Millisecond
)

const phaseRejoining = "waiting for the managers to start a new incarnation of this node"

// Rejoin starts a new, empty incarnation of a node that has lost its data. Call it before the node
// serves.
func (st *Starter) Rejoin(ctx context.Context) error {
	if !st.stale {
		return st.rejoinCurrent(ctx)
	}
	if err := st.rejoinStale(ctx); err != nil {
		return err
	}
	return st.steps.ActivateManager(ctx)
}

// rejoinStale starts a new incarnation of a node whose directory is stale. Other nodes must commit
// the change. The local manager has lost promises, so it serves no requests until it has the
// result.
func (st *Starter) rejoinStale(ctx context.Context) error {
	st.cfg.OnPhase(phaseRejoining)
	for {
		var errs []error
		var fetchedFrom []kv.NodeID
		for _, id := range st.members.KnownPeers() {
			fetched, err := st.rejoinAt(ctx, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) {
				return err
			}
			if fetched {
				fetchedFrom = append(fetchedFrom, id)
			}
			errs = append(errs, err)
		}
		top := st.manager.Topology()
		anyUnfetched := slices.ContainsFunc(top.Nodes, func(n topology.Node) bool {
			return n.ID != st.cfg.Self.ID && !slices.Contains(fetchedFrom, n.ID)
		})
		// Only another node can show that this one is an old copy. A topology without other nodes is then incomplete.
		lacksMembers := len(top.Nodes) == 1 && st.positions.IsOldCopy()
		if slices.Equal(top.Managers, []kv.NodeID{st.cfg.Self.ID}) && !anyUnfetched && !lacksMembers {
			// This node is the only manager, and has fetched its past decisions from every other
			// node.
			st.steps.AllowVotes()
			return st.rejoinCurrent(ctx)
		}
		st.cfg.Log.Warn("cannot start a new incarnation of this node yet; retrying", "err", errors.Join(errs...),
			"hint", "start the other nodes; if they will never return, run 'unkai recover --lost NODE,…'")
		if wait.Sleep(ctx, retryDelay) != nil {
			return ctx.Err()
		}
	}
}

// rejoinAt requests a new incarnation from one node. It also reports whether it fetched that node's
// topology. The request names the lost incarnation, so that a delayed request cannot end the next one.
func (st *Starter) rejoinAt(ctx context.Context, id kv.NodeID) (fetched bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, membership.ChangeTimeout)
	defer cancel()
	if err := st.manager.FetchTopology(ctx, id); err != nil {
		return false, err
	}
	known, _ := st.manager.Topology().Node(st.cfg.Self.ID)
	top, err := st.sendJoinRequest(ctx, id, join.Request{Rejoin: true, LostIncarnation: known.Incarnation})
	if err != nil {
		return true, err
	}
	// The change is committed, so retry the fetch. Failing here would start yet another
	// incarnation.
	for st.manager.Topology().Epoch < top.Epoch {
		limited, cancel := context.WithTimeout(ctx, fetchTimeout)
		err := st.manager.FetchTopology(limited, id)
		cancel()
		if err != nil && (!st.members.Network().IsAlive(id) || wait.Sleep(ctx, fetchRetryDelay) != nil) {
			return true, err
		}
	}
	return true, nil
}

// rejoinCurrent implements Rejoin for a node whose manager may vote.
func (st *Starter) rejoinCurrent(ctx context.Context) error {
	if len(st.members.Topology().Nodes) == 1 {
		return nil // no other node relies on its promises
	}
	st.cfg.OnPhase(phaseRejoining)
	for st.members.IsQuarantined() { // the directory, including the manager's state, may be stale too
		if err := st.Refresh(ctx); err != nil {
			return err
		}
		if st.members.IsQuarantined() {
			_ = wait.Sleep(ctx, retryDelay) // Refresh reports the end of ctx
		}
	}
	for {
		err := st.requestIncarnation(ctx)
		if err == nil || errors.Is(err, topology.ErrRemoved) {
			return err
		}
		st.cfg.Log.Warn("failed to report this node's data loss to the managers; retrying", "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
		if wait.Sleep(ctx, retryDelay) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// requestIncarnation makes one attempt to start a new incarnation of this node. In a large cluster all nodes try
// the managers in the same order, so that one manager can combine their requests.
// If this node comes to its own place in that order, or no manager succeeds, it proposes the change itself.
func (st *Starter) requestIncarnation(ctx context.Context) error {
	if top := st.manager.Topology(); join.IsBatched(top) {
		for _, id := range top.Managers {
			if id == st.cfg.Self.ID {
				break
			}
			if !st.members.Network().IsAlive(id) {
				continue
			}
			_, err := st.rejoinAt(ctx, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) || ctx.Err() != nil {
				return err
			}
			st.cfg.Log.Info("a manager did not start a new incarnation of this node; trying the next",
				"node", id.String(), "err", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, membership.ChangeTimeout)
	defer cancel()
	return st.steps.StartIncarnation(ctx)
}
