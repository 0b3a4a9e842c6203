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
var messages = [topology.NewestLevel + 1]uint8{1: 2, 2: 3, 3: 6, 4: 7}

// OldestMessages is the lowest version of the messages between nodes that is spoken at the
// level of the cluster; 0: whichever this node knows.
func (m *Membership) OldestMessages() uint8 {
	if top := m.Topology(); top != nil {
		return messages[top.Level()]
	}
	return 0
}

// keepLevel has earlier releases leave the data directory alone when the cluster cannot go
// back to them.
func (m *Membership) keepLevel(top *topology.Topology) error { return m.cfg.Dir.Raise(top.Level()) }

// Upgrade tells which releases the nodes run. They are asked now: one may have gone back since
// its last heartbeat.
func (m *Membership) Upgrade(ctx context.Context) (api.Upgrade, error) {
	top := m.Latest(ctx)
	if top == nil {
		return api.Upgrade{}, errors.New("this node is not a member of a cluster yet")
	}
	u := api.Upgrade{Level: top.Level(), Next: top.Level(), Nodes: peer.Each(ctx, top.IDs(), time.Second, m.releaseOf)}
	for _, n := range u.Nodes {
		u.Next = max(u.Next, n.Level)
	}
	return u, nil
}

func (m *Membership) releaseOf(ctx context.Context, id unkai.NodeID) api.NodeRelease {
	out := api.NodeRelease{Node: id.String(), Peer: m.Peer(id)}
	h := m.heartbeat()
	if id != m.cfg.Self.ID {
		h.Book = nil
		var err error
		if h, err = m.exchange(ctx, id, h); err != nil {
			return out
		}
	}
	out.Version, out.Level, out.OldGateways = h.Version, max(h.Level, topology.OldestLevel), h.OldGateways
	return out
}

// FinishUpgrade raises the level of the cluster to the one that all nodes know.
func (m *Membership) FinishUpgrade(ctx context.Context, f api.Finish) (api.Upgrade, error) {
	u, err := m.Upgrade(ctx)
	switch missing := u.Missing(); {
	case err != nil || f.Level == u.Level:
		return u, err
	case f.Level != u.Next:
		return u, fmt.Errorf("%w: the feature level is %d, so the next level must be %d, not %d", api.ErrBadRequest, u.Level, u.Next, f.Level)
	case len(missing) > 0:
		return u, fmt.Errorf("%w: %s", api.ErrConflict, strings.Join(missing, "\n"))
	}
	_, err = m.Change(ctx, func(t *topology.Topology) (topology.Topology, error) {
		for _, id := range t.IDs() {
			if !slices.ContainsFunc(u.Nodes, func(n api.NodeRelease) bool { return n.Node == id.String() }) {
				return topology.Topology{}, fmt.Errorf("%w: node %v has just joined; try again", api.ErrConflict, id)
			}
		}
		if t.Level() >= f.Level {
			return topology.Topology{}, errNothing
		}
		return t.Raise(f.Level)
	})
	if err != nil && !errors.Is(err, errNothing) {
		return u, err
	}
	u.Level = f.Level
	return u, nil
}
