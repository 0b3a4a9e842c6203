package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/base/wait"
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

const phaseRaisingLevel = "waiting for the managers to raise the feature level of an earlier release: " +
	"start this release on all nodes, but with --store memory roll back and first upgrade to the previous release"

// oldLevelWarnInterval is the time between the log entries of a node that waits for the level.
const oldLevelWarnInterval = 10 * time.Second

// RaiseOldLevel returns once the cluster has at least topology.MinFeatureLevel. Call it after EnterCluster.
// A member that is down does not delay it, as long as a majority of the managers runs.
// checkEpoch must fail if the stored topology is older than the store. onWaiting is called if the first attempt fails.
func (m *Membership) RaiseOldLevel(ctx context.Context, checkEpoch func() error, onWaiting func()) error {
	var warnedAt time.Time
	for m.HasOldLevel() {
		m.cfg.OnPhase(phaseRaisingLevel)
		if err := m.Starter.Refresh(ctx); err != nil {
			return err
		}
		err := m.proposeMinLevel(ctx, checkEpoch)
		if !m.HasOldLevel() {
			break
		}
		if warnedAt.IsZero() {
			onWaiting()
		}
		if time.Since(warnedAt) >= oldLevelWarnInterval {
			warnedAt = time.Now()
			m.cfg.Log.Warn("cannot raise the feature level of an earlier release yet; retrying", "err", err,
				"hint", "stop all nodes and start this release on all; with --store memory that loses the data, "+
					"so start the earlier release here again, and first upgrade all nodes to the previous release")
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
		return errors.New("no other node responds")
	}
	if err := checkEpoch(); err != nil {
		return err
	}
	if err := errors.Join(peer.FanOut(ctx, top.NodeIDs(), time.Second, m.checkMayRaiseLevel)...); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	_, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if t.FeatureLevel() >= topology.MinFeatureLevel {
			return topology.Topology{}, errNoChange
		}
		return t.RaiseFeatureLevel(topology.MinFeatureLevel)
	})
	return err
}

// checkMayRaiseLevel returns an error if a higher level would cut off a process that still runs. With a memory store,
// a node of an old release may hold the last copies.
func (m *Membership) checkMayRaiseLevel(ctx context.Context, id unkai.NodeID) error {
	h, err := m.fetchHeartbeat(ctx, id)
	switch {
	case m.isIncompatible(id):
		return fmt.Errorf("node %v still runs a release that is too old", id)
	case err != nil: // A member that is down cannot be detached while the cluster waits
		return nil
	case h.FeatureLevel == topology.MinFeatureLevel && h.OldGateways > 0: // COMPAT(0.8.0)
		return fmt.Errorf("node %v has gateways of an earlier release; upgrade or stop them", id)
	}
	return nil
}

// checkRelease rejects the heartbeat of a node that is too old to run beside this one. Neither node then counts the
// other as serving.
//
// COMPAT(0.8.0): The release before it has the same peer protocol, so the handshake cannot tell them apart.
func checkRelease(h *heartbeat) error {
	const excluded = "0.7.0"
	if h.Version != excluded {
		return nil
	}
	return fmt.Errorf("%w: release %s is too old to run beside this one; "+
		"stop all nodes and start this release on all, or first upgrade all to 0.8.0", peer.ErrWrongVersion, excluded)
}

// recordCompatibility records whether a heartbeat has failed because of the peer's release, and logs the first failure.
//
// COMPAT(0.8.0): Only checkRelease causes that error.
func (hb *Heartbeater) recordCompatibility(id unkai.NodeID, err error) {
	isIncompatible := errors.Is(err, peer.ErrWrongVersion)
	var wasIncompatible bool
	hb.live.peers.updatePeer(id, func(p *peerState) {
		wasIncompatible = p.isIncompatible
		p.isIncompatible = isIncompatible
	})
	if isIncompatible && !wasIncompatible {
		hb.cfg.Log.Warn("another node runs a release that cannot work with this one", "node", id.String(), "err", err,
			"hint", "stop all nodes and start this release on all; with --store memory, first upgrade all to the previous release")
	}
}

func (m *Membership) isIncompatible(id unkai.NodeID) bool {
	failsHandshake := m.cfg.HasWrongVersion != nil && m.cfg.HasWrongVersion(id)
	return failsHandshake || m.peers.get(id).isIncompatible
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
