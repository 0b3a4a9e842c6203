package startup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// A node runs only beside the previous release, but it opens the data directory of every release. Its stored topology
// may then have a level below topology.MinFeatureLevel. The node waits before it opens its store, until the managers
// have raised that level, so the data path never sees an old one.
//
// The level rises by an ordinary change. A node must not rewrite its own topology: the level is part of the digest,
// and a pending proposal is a delta against the stored topology. Until the change is committed, the earlier release
// still opens the directory.
//
// The nodes raise the level only after a full stop. While the previous release runs, an operator has left its upgrade
// unfinished, and may rely on a rollback or on the old defaults. Its 'unkai upgrade finish' must then raise the level.

const phaseRaisingLevel = "waiting for the feature level of an earlier release to rise"

// oldLevelWarnInterval is the time between the log entries of a node that waits for the level.
const oldLevelWarnInterval = 10 * time.Second

// RaiseOldLevel returns once the cluster has at least topology.MinFeatureLevel. Call it after EnterCluster.
// A member that is down does not delay it, as long as a majority of the managers runs.
// checkEpoch must fail if the stored topology is older than the store. onWaiting is called if the first attempt fails.
func (st *Starter) RaiseOldLevel(ctx context.Context, checkEpoch func() error, onWaiting func()) error {
	var warnedAt time.Time
	st.cfg.OnPhase(phaseRaisingLevel)
	for st.members.HasOldLevel() {
		if err := st.Refresh(ctx); err != nil {
			return err
		}
		err := st.proposeMinLevel(ctx, checkEpoch)
		if !st.members.HasOldLevel() {
			break
		}
		st.cfg.OnPhase(fmt.Sprintf("%s: %v", phaseRaisingLevel, err))
		if warnedAt.IsZero() {
			onWaiting()
		}
		if time.Since(warnedAt) >= oldLevelWarnInterval {
			warnedAt = time.Now()
			st.cfg.Log.Warn("cannot raise the feature level of an earlier release yet; retrying", "err", err,
				"hint", "the earlier release can still start on this data directory; see docs/UPGRADING.md")
		}
		if wait.Sleep(ctx, retryDelay) != nil {
			return ctx.Err()
		}
	}
	return nil
}

// proposeMinLevel makes one attempt to raise the level.
func (st *Starter) proposeMinLevel(ctx context.Context, checkEpoch func() error) error {
	top := st.members.Topology()
	switch {
	case !st.members.HasOldLevel():
		return nil
	case top == nil: // Its manager has lost promises, so it must not vote or propose
		return errors.New("this data directory is an older copy, so another manager must raise the level; " +
			"if there is none, first start the earlier release on all nodes")
	case st.members.IsQuarantined():
		return errors.New("no other node responds; start this release on all nodes")
	}
	if err := checkEpoch(); err != nil {
		return err
	}
	if err := st.checkFullStop(ctx, top); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, membership.ChangeTimeout)
	defer cancel()
	_, err := st.manager.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if t.FeatureLevel() >= topology.MinFeatureLevel {
			return topology.Topology{}, topology.ErrNoChange
		}
		return t.RaiseFeatureLevel(topology.MinFeatureLevel)
	})
	return err
}

// checkFullStop returns an error unless a majority of the managers runs this release, and no member is known to run
// another. A member that is down is no obstacle, because it cannot be detached while the cluster waits.
func (st *Starter) checkFullStop(ctx context.Context, top *topology.Topology) error {
	ids := top.NodeIDs()
	upgradedManagers := 0
	for i, n := range peer.FanOut(ctx, ids, time.Second, st.members.FetchRelease) {
		switch {
		case st.members.IsIncompatible(ids[i]): // With a memory store, it may hold the last copies
			return fmt.Errorf("node %v still runs a release that is too old; stop all nodes and start this release on all, "+
				"but with --store memory roll back and first upgrade to the previous release", n.Node)
		case n.FeatureLevel == 0: // It is down
		case n.Version != st.cfg.Version:
			return fmt.Errorf("node %v runs release %s, and the upgrade to that release is not finished; "+
				"run 'unkai upgrade finish' on that node", n.Node, n.Version)
		case slices.Contains(top.Managers, ids[i]):
			upgradedManagers++
		}
	}
	if upgradedManagers <= len(top.Managers)/2 {
		return fmt.Errorf("only %d of %d managers respond; start this release on all nodes",
			upgradedManagers, len(top.Managers))
	}
	return nil
}

// checkLevelBeforeJoin returns an error if a member runs another release at an old level. That
// release would admit this node, which could then not serve.
//
// COMPAT(0.9.0): A cluster of that release can still be at level 9.
func (st *Starter) checkLevelBeforeJoin(ctx context.Context, id kv.NodeID, greeting membership.Greeting) error {
	if greeting.Epoch == 0 || greeting.Version == st.cfg.Version { // Epoch is 0 if the peer has no topology yet
		return nil
	}
	top, err := st.steps.FetchSnapshot(ctx, id)
	if err != nil {
		return err
	}
	return top.CheckLevel()
}
