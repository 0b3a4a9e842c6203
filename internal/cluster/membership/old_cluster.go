package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
)

// A node runs only beside the previous release, but it opens the data directory of every release. Its stored topology
// may then have a level below topology.MinFeatureLevel. The node waits before it opens its store, until the managers
// have raised that level, so the data path never sees an old one.
//
// The level rises by an ordinary change. A node must not rewrite its own topology: the level is part of the digest,
// and a pending decree is a delta against the stored topology. Until the change is committed, the earlier release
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
func (m *Membership) RaiseOldLevel(ctx context.Context, checkEpoch func() error, onWaiting func()) error {
	var warnedAt time.Time
	m.cfg.OnPhase(phaseRaisingLevel)
	for m.HasOldLevel() {
		if err := m.Starter.Refresh(ctx); err != nil {
			return err
		}
		err := m.proposeMinLevel(ctx, checkEpoch)
		if !m.HasOldLevel() {
			break
		}
		m.cfg.OnPhase(fmt.Sprintf("%s: %v", phaseRaisingLevel, err))
		if warnedAt.IsZero() {
			onWaiting()
		}
		if time.Since(warnedAt) >= oldLevelWarnInterval {
			warnedAt = time.Now()
			m.cfg.Log.Warn("cannot raise the feature level of an earlier release yet; retrying", "err", err,
				"hint", "the earlier release can still start on this data directory; see docs/UPGRADING.md")
		}
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return ctx.Err()
		}
	}
	return nil
}

// HasOldLevel reports whether the node must wait in RaiseOldLevel.
func (m *Membership) HasOldLevel() bool {
	top := m.KnownTopology()
	return top != nil && top.CheckLevel() != nil
}

// offeredLevel returns the highest level to which an operator may raise the cluster with this node in it. The previous
// release finishes its upgrade only if no node offers more than its own level.
func (s *topologySource) offeredLevel() int {
	if top := s.KnownTopology(); top != nil && top.CheckLevel() != nil {
		return topology.MinFeatureLevel
	}
	return topology.MaxFeatureLevel
}

// proposeMinLevel makes one attempt to raise the level.
func (m *Membership) proposeMinLevel(ctx context.Context, checkEpoch func() error) error {
	top := m.Topology()
	switch {
	case !m.HasOldLevel():
		return nil
	case top == nil: // Its manager has lost promises, so it must not vote or propose
		return errors.New("this data directory is an older copy, so another manager must raise the level; " +
			"if there is none, first start the earlier release on all nodes")
	case m.IsQuarantined():
		return errors.New("no other node responds; start this release on all nodes")
	}
	if err := checkEpoch(); err != nil {
		return err
	}
	if err := m.checkFullStop(ctx, top); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	_, err := m.manager.Load().ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if t.FeatureLevel() >= topology.MinFeatureLevel {
			return topology.Topology{}, errNoChange
		}
		return t.RaiseFeatureLevel(topology.MinFeatureLevel)
	})
	return err
}

// checkFullStop returns an error unless a majority of the managers runs this release, and no member is known to run
// another. A member that is down is no obstacle, because it cannot be detached while the cluster waits.
func (m *Membership) checkFullStop(ctx context.Context, top *topology.Topology) error {
	ids := top.NodeIDs()
	upgradedManagers := 0
	for i, n := range peer.FanOut(ctx, ids, time.Second, m.fetchRelease) {
		switch {
		case m.isIncompatible(ids[i]): // With a memory store, it may hold the last copies
			return fmt.Errorf("node %v still runs a release that is too old; stop all nodes and start this release on all, "+
				"but with --store memory roll back and first upgrade to the previous release", n.Node)
		case n.FeatureLevel == 0: // It is down
		case n.Version != m.cfg.Version:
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

// checkLevelBeforeJoin returns an error if a member, whose heartbeat is h, runs another release at an old level. That
// release would admit this node, which could then not serve.
func (st *Starter) checkLevelBeforeJoin(ctx context.Context, id kv.NodeID, h *heartbeat) error {
	if h.Epoch == 0 || h.Version == st.cfg.Version {
		return nil
	}
	top, err := manager.FetchSnapshot(ctx, newManagerCall(&st.network), id)
	if err != nil {
		return err
	}
	return top.CheckLevel()
}

// isIncompatible reports whether the handshake with a node fails because of its release.
func (m *Membership) isIncompatible(id kv.NodeID) bool {
	return m.cfg.HasWrongVersion != nil && m.cfg.HasWrongVersion(id)
}

// CheckReleases reports a member whose release cannot run beside this one. Such a member counts as down.
func (m *Membership) CheckReleases() []api.Finding {
	top := m.KnownTopology()
	if top == nil {
		return nil
	}
	ids := top.NodeIDs()
	i := slices.IndexFunc(ids, m.isIncompatible)
	if i < 0 {
		return nil
	}
	return []api.Finding{finding.ReleaseIncompatible.New("the release of node %v cannot work with this one", ids[i])}
}
