package membership

import (
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file detects two running nodes that cannot reach each other.

// maxReportedUnreachable limits the unreachable members that a heartbeat lists.
// The size of a heartbeat then does not grow with the cluster.
const maxReportedUnreachable = 8

// minBrokenLinkAge is how long a peer must have failed to reach a member that this node reaches. It exceeds the
// time in which nodes reconnect after a restart or a partition.
const minBrokenLinkAge = 3 * time.Second

// brokenLink identifies a member that a peer cannot reach, although this node can.
type brokenLink struct {
	to     kv.NodeID
	bootID uint64 // Of that member
	since  time.Time
}

// listUnreachable returns the first members that this node cannot reach.
func (l *liveness) listUnreachable(top *topology.Topology) (out []kv.NodeID) {
	for _, n := range top.Nodes {
		if len(out) < maxReportedUnreachable && !l.IsReachable(n.ID) {
			out = append(out, n.ID)
		}
	}
	return out
}

// recordBrokenLinks compares the members that a peer cannot reach with those that this node reaches.
func (l *liveness) recordBrokenLinks(from kv.NodeID, unreachable []kv.NodeID) {
	var brokenLinks []brokenLink
	now := time.Now()
	for _, id := range unreachable[:min(len(unreachable), maxReportedUnreachable)] {
		isServing := l.IsReachable(id) && l.HasReportedServing(id)
		if id == l.cfg.Self.ID {
			isServing = l.cfg.IsServing()
		}
		if isServing {
			brokenLinks = append(brokenLinks, brokenLink{id, l.network.BootID(id), now})
		}
	}
	l.peers.updatePeer(from, func(p *peerState) {
		for i := range brokenLinks {
			at := slices.IndexFunc(p.brokenLinks, func(c brokenLink) bool {
				return c.to == brokenLinks[i].to && c.bootID == brokenLinks[i].bootID
			})
			if at >= 0 {
				brokenLinks[i].since = p.brokenLinks[at].since
			}
		}
		p.brokenLinks, p.lastHeartbeatAt = brokenLinks, now
	})
}

// listLastingBrokenLinks returns, for each peer that has one, a member that it has not reached for minBrokenLinkAge.
func (t *peerTable) listLastingBrokenLinks() map[kv.NodeID]kv.NodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[kv.NodeID]kv.NodeID{}
	for id, p := range t.byID {
		for _, c := range p.brokenLinks {
			if p.lastHeartbeatAt.Sub(c.since) >= minBrokenLinkAge && time.Since(p.lastHeartbeatAt) < faultPollTime {
				out[id] = c.to
			}
		}
	}
	return out
}

// recordOneWayLink notes whether a heartbeat has come from a peer to which this node has no connection. It must
// precede recordBrokenLinks, which stores the time of the heartbeat.
func (l *liveness) recordOneWayLink(from kv.NodeID, status readiness) {
	isOneWay := l.network.BootID(from) == 0 && !status.stopping
	l.peers.updatePeer(from, func(p *peerState) {
		switch {
		case !isOneWay:
			p.oneWaySince = time.Time{}
		case p.oneWaySince.IsZero() || time.Since(p.lastHeartbeatAt) >= minBrokenLinkAge:
			p.oneWaySince = time.Now()
		}
	})
}

// IsOneWay reports whether a peer keeps sending heartbeats, although this node cannot connect to it.
func (l *liveness) IsOneWay(id kv.NodeID) bool {
	p := l.peers.get(id)
	isLasting := !p.oneWaySince.IsZero() && p.lastHeartbeatAt.Sub(p.oneWaySince) >= minBrokenLinkAge
	return isLasting && time.Since(p.lastHeartbeatAt) < minBrokenLinkAge && l.network.BootID(id) == 0
}
