package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// messages are the versions that the releases of each level speak, each the first that the level
// before does not.
var messages = [topology.MaxFeatureLevel + 1]uint8{1: 2, 2: 3, 3: 6, 4: 7}

// MinProtocolVersion is the lowest version of the messages between nodes that is spoken at the
// level of the cluster; 0: whichever this node knows.
func (m *Membership) MinProtocolVersion() uint8 {
	if top := m.Topology(); top != nil {
		return messages[top.FeatureLevel()]
	}
	return 0
}

// keepLevel has earlier releases leave the data directory alone when the cluster cannot go
// back to them.
func (m *Membership) keepLevel(top *topology.Topology) error {
	return m.cfg.Dir.RaiseFormat(top.FeatureLevel())
}

// UpgradeStatus tells which releases the nodes run. They are asked now: one may have gone back since
// its last heartbeat.
func (m *Membership) UpgradeStatus(ctx context.Context) (api.UpgradeStatus, error) {
	top := m.LatestTopology(ctx)
	if top == nil {
		return api.UpgradeStatus{}, errors.New("this node is not a member of a cluster yet")
	}
	u := api.UpgradeStatus{FeatureLevel: top.FeatureLevel(), NextLevel: top.FeatureLevel(), Nodes: peer.FanOut(ctx, top.NodeIDs(), time.Second, m.releaseOf)}
	for _, n := range u.Nodes {
		u.NextLevel = max(u.NextLevel, n.FeatureLevel)
	}
	return u, nil
}

func (m *Membership) releaseOf(ctx context.Context, id unkai.NodeID) api.NodeRelease {
	out := api.NodeRelease{Node: id.String(), Peer: m.PeerAddr(id)}
	h := m.heartbeat()
	if id != m.cfg.Self.ID {
		h.AddressBook = nil
		var err error
		if h, err = m.exchange(ctx, id, h); err != nil {
			return out
		}
	}
	out.Version, out.FeatureLevel, out.OldGateways = h.Version, max(h.FeatureLevel, topology.MinFeatureLevel), h.OldGateways
	return out
}

// FinishUpgrade raises the level of the cluster to the one that all nodes know.
func (m *Membership) FinishUpgrade(ctx context.Context, f api.FinishUpgradeRequest) (api.UpgradeStatus, error) {
	u, err := m.UpgradeStatus(ctx)
	switch missing := u.Blockers(); {
	case err != nil || f.FeatureLevel == u.FeatureLevel:
		return u, err
	case f.FeatureLevel != u.NextLevel:
		return u, fmt.Errorf("%w: the feature level is %d, so the next level must be %d, not %d", api.ErrBadRequest, u.FeatureLevel, u.NextLevel, f.FeatureLevel)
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
			return topology.Topology{}, errNothing
		}
		return t.RaiseFeatureLevel(f.FeatureLevel)
	})
	if err != nil && !errors.Is(err, errNothing) {
		return u, err
	}
	u.FeatureLevel = f.FeatureLevel
	return u, nil
}
