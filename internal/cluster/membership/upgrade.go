package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
)

// In a rolling upgrade, the feature level stays as it is until all nodes run the new release and an operator
// finishes the upgrade. Until then, any node can be rolled back. Package startup handles earlier levels.

// MinProtocolVersion returns the lowest peer protocol version that the cluster's feature level
// allows. 0 allows any version that this node supports.
func (s *topologySource) MinProtocolVersion() uint8 {
	if top := s.Topology(); top != nil {
		return topology.OldestPeerProtocol(top.FeatureLevel())
	}
	return 0
}

// raiseDirectoryFormat stops releases below the cluster's feature level from opening the data
// directory.
func (s *topologySource) raiseDirectoryFormat(top *topology.View) error {
	return s.cfg.Dir.RaiseFormat(top.FeatureLevel())
}

// UpgradeStatus returns the release of each node. It queries the nodes, because one may have been
// downgraded since its last heartbeat.
func (m *Membership) UpgradeStatus(ctx context.Context) (api.UpgradeStatus, error) {
	top := m.LatestTopology(ctx)
	if top == nil {
		return api.UpgradeStatus{}, errors.New("this node is not a member of a cluster yet")
	}
	u := api.UpgradeStatus{
		FeatureLevel: top.FeatureLevel(),
		NextLevel:    top.FeatureLevel(),
		Nodes:        peer.FanOut(ctx, top.NodeIDs(), time.Second, m.FetchRelease),
	}
	for _, n := range u.Nodes {
		u.NextLevel = max(u.NextLevel, n.FeatureLevel)
	}
	return u, nil
}

// FetchRelease returns a node's release, which is empty if the node does not respond.
func (m *Membership) FetchRelease(ctx context.Context, id kv.NodeID) api.NodeRelease {
	out := api.NodeRelease{Node: id.String(), Peer: m.PeerAddr(id), Name: m.HostName(id)}
	h, err := m.fetchHeartbeat(ctx, id)
	if err != nil {
		return out
	}
	out.Version = h.Version
	out.FeatureLevel = h.FeatureLevel
	out.OldGateways = h.OldGateways
	return out
}

// fetchHeartbeat returns the current heartbeat of a node, which may be this one.
func (m *Membership) fetchHeartbeat(ctx context.Context, id kv.NodeID) (*heartbeat, error) {
	h := m.Heartbeater.fullHeartbeat()
	if id == m.cfg.Self.ID {
		return h, nil
	}
	h.AddressBook = nil
	return m.Heartbeater.exchangeHeartbeats(ctx, id, h)
}

// FinishUpgrade raises the cluster's feature level, provided that all nodes support the new one.
func (m *Membership) FinishUpgrade(ctx context.Context, f api.FinishUpgradeRequest) (api.UpgradeStatus, error) {
	u, err := m.UpgradeStatus(ctx)
	switch missing := u.Blockers(); {
	case err != nil || f.FeatureLevel == u.FeatureLevel:
		return u, err
	case f.FeatureLevel != u.NextLevel:
		return u, fmt.Errorf("%w: the feature level is %d, so the next level must be %d, not %d",
			api.ErrBadRequest, u.FeatureLevel, u.NextLevel, f.FeatureLevel)
	case len(missing) > 0:
		return u, fmt.Errorf("%w: %s", api.ErrConflict, strings.Join(missing, "\n"))
	}
	_, err = m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		for _, id := range t.NodeIDs() {
			if !slices.ContainsFunc(u.Nodes, func(n api.NodeRelease) bool { return n.Node == id.String() }) {
				return topology.Topology{}, fmt.Errorf("%w: node %v has just joined; try again", api.ErrConflict, id)
			}
		}
		if t.FeatureLevel() >= f.FeatureLevel {
			return topology.Topology{}, topology.ErrNoChange
		}
		return t.RaiseFeatureLevel(f.FeatureLevel)
	})
	if err != nil && !errors.Is(err, topology.ErrNoChange) {
		return u, err
	}
	u.FeatureLevel = f.FeatureLevel
	return u, nil
}

// HasOldLevel reports whether the node must wait in startup.Starter.RaiseOldLevel.
func (m *Membership) HasOldLevel() bool {
	top := m.KnownTopology()
	return top != nil && top.CheckLevel() != nil
}

// offeredLevel returns the highest level to which an operator may raise the cluster with this node in it.
//
// 'unkai upgrade finish' aims at the highest level that any node offers, and the previous release supports none above
// MinFeatureLevel. A node that waits at an older level therefore offers only MinFeatureLevel, so that the previous
// release can still finish its upgrade.
func (s *topologySource) offeredLevel() int {
	if top := s.KnownTopology(); top != nil && top.CheckLevel() != nil {
		return topology.MinFeatureLevel
	}
	return topology.MaxFeatureLevel
}

// IsIncompatible reports whether the handshake with a node fails because of its release.
func (m *Membership) IsIncompatible(id kv.NodeID) bool {
	return m.cfg.HasWrongVersion != nil && m.cfg.HasWrongVersion(id)
}

// CheckReleases reports a member whose release cannot run beside this one. Such a member counts as down.
func (m *Membership) CheckReleases() []api.Finding {
	top := m.KnownTopology()
	if top == nil {
		return nil
	}
	ids := top.NodeIDs()
	i := slices.IndexFunc(ids, m.IsIncompatible)
	if i < 0 {
		return nil
	}
	return []api.Finding{finding.ReleaseIncompatible.New("the release of node %v cannot work with this one", ids[i])}
}
