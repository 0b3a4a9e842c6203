package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// probeInterval is short enough to reach a node that is waiting out bootstrapDelay.
const probeInterval = 2 * time.Second

const mergeHint = "to merge the clusters, choose one to keep; save the keys of each other cluster with 'unkai backup DIR', " +
	"check it with 'unkai restore DIR --dry-run', stop all nodes of the other clusters, move their data directories away, " +
	"start them again, and run 'unkai restore DIR'; " +
	"if the clusters are meant to be separate, remove the address from --join"

// loadStoredTopology reads the topology from the data directory before the manager is open. Without
// it the node would accept the answer of another cluster's node about whether its data is current.
func (m *Membership) loadStoredTopology() {
	text, err := m.cfg.Dir.TopologyFile().Load()
	if err != nil {
		return // the node is new, or opening the manager reports the error
	}
	if top, err := topology.Decode(text); err == nil {
		m.stored = top
	}
}

// probeJoinAddresses contacts the --join addresses at which no member is known, until ctx ends.
// It finds addresses that belong to another cluster. With --expect it also sends heartbeats, so
// that nodes which have lost their disks do not create another cluster.
func (m *Membership) probeJoinAddresses(ctx context.Context) {
	type probe struct {
		id  unkai.NodeID
		err error
	}
	var known map[string]unkai.NodeID
	for {
		var addresses []string
		for _, name := range m.withoutLiveMembers(slices.Clone(m.cfg.Join)) {
			addresses = append(addresses, m.resolveSeed(ctx, name)...)
		}
		probes := peer.FanOut(ctx, addresses, peer.DefaultCallTimeout, func(ctx context.Context, addr string) (p probe) {
			switch id := known[addr]; {
			case m.IsReachable(id):
				p.id = id
			case m.cfg.Expect > 0:
				p.id, p.err = m.callAddress(ctx, addr)
			default:
				p.id, p.err = m.network.Discover(ctx, addr)
			}
			return p
		})
		if ctx.Err() != nil {
			return
		}
		known = map[string]unkai.NodeID{}
		var foreign []string
		for i, p := range probes {
			known[addresses[i]] = p.id
			if errors.Is(p.err, peer.ErrOtherCluster) {
				foreign = append(foreign, addresses[i])
			}
		}
		m.setForeign(foreign)
		if wait.Sleep(ctx, probeInterval) != nil {
			return
		}
	}
}

func (m *Membership) setForeign(addresses []string) {
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)
	switch before := m.ForeignAddresses(); {
	case slices.Equal(before, addresses):
	case len(addresses) > 0:
		m.cfg.Log.Error("a --join address belongs to another cluster", "addresses", formatList(addresses), "data", m.cfg.DataDir, "hint", mergeHint)
	default:
		m.cfg.Log.Info("no other cluster answers at the --join addresses any more")
	}
	m.foreignAddrs.Store(&addresses)
}

// ForeignAddresses returns the --join addresses at which a node of another cluster answers.
func (m *Membership) ForeignAddresses() []string {
	if addresses := m.foreignAddrs.Load(); addresses != nil {
		return *addresses
	}
	return nil
}

// IsOutnumbered reports whether --join leads to at least as many nodes of other clusters as this
// cluster has members. Clients should then not be sent here. One stale address does not take a
// larger cluster out of service.
func (m *Membership) IsOutnumbered() bool {
	return len(m.ForeignAddresses()) >= len(m.Topology().Nodes)
}

// Problem describes what is wrong with this node although it serves, or returns "".
func (m *Membership) Problem() string {
	addresses := m.ForeignAddresses()
	if len(addresses) == 0 {
		return ""
	}
	return fmt.Sprintf("--join leads to another cluster at %s, which does not share the keys in %s: %s", formatList(addresses), m.cfg.DataDir, mergeHint)
}
