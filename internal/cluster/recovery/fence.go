package recovery

import (
	"errors"
	"fmt"
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// This file decides what a node does when it meets a node of its cluster that has another handshake ID. A recovery
// stops only the members that it knew of. If the original cluster is still running under managers that the recovery did
// not know, the recovered nodes were old copies. In that case they stop instead (IsOutlivedBy).

// ErrClusterIsRunning means that a node with --restored has found the cluster running at a --join address.
var ErrClusterIsRunning = errors.New("the cluster of this snapshot is running")

// Lineage implements peer.Config.Lineage.
// The lineage lists the handshake IDs that recoveries have replaced, from which a dialer learns that it is
// fenced. A member whose snapshot started too late for a restore is awaited, and may connect with the
// restore's ID.
func (p *Participant) Lineage(dialer kv.NodeID, isGateway bool) (l peer.Lineage) {
	top := p.cfg.Members.KnownTopology()
	if top == nil || p.isRestoring {
		return l
	}
	if isGateway || p.wasKnown(dialer) {
		l.Fenced = top.Recovery.Fenced
	}
	if top.IsAwaited(dialer) {
		l.Alias = top.RestoreID()
	}
	return l
}

// wasKnown reports whether a recovery has known of a node. Without the list, it assumes so.
func (p *Participant) wasKnown(id kv.NodeID) bool {
	known := p.cfg.Journal.load().KnownNodes
	return known == nil || slices.Contains(known, id)
}

// OnMismatch implements peer.Config.OnMismatch, which is called when a dialed node has another cluster ID.
// Only a member at its known address can fence this node, so a copy of the cluster cannot stop the original.
func (p *Participant) OnMismatch(m peer.Mismatch) {
	top, s := p.cfg.Members.KnownTopology(), p.cfg.Journal.load()
	// A snapshot that starts at another address than the one that it records is a copy, whose original may be running.
	isCopy := p.isRestoring && p.cfg.Members.Addresses()[p.cfg.Self].Peer != p.cfg.Address()
	// A node that gathers snapshots presents the restore's ID. If it meets the ID that its snapshot has, the cluster
	// is still running without --restored.
	isGathering := p.isRestoring && s.Request == nil
	switch {
	case top == nil || p.isInterrupted.Load():
	case s.Request != nil && !s.Request.Includes(m.Node): // During a recovery, only survivors matter.
	case s.Outcome != nil && m.Cluster == s.Outcome.Request.ID: // Another survivor has committed.
		p.interruptAfter(p.commitOutcome(s.Outcome), ErrRestart)
	case isGathering && m.Cluster == top.HandshakeID() && !isCopy:
		p.ignoreRestored()
	case isGathering && m.Cluster == top.HandshakeID() && slices.Contains(p.cfg.Members.ListNewSeeds(), m.Address):
		p.interruptAfter(nil, fmt.Errorf("%w at the --join address %s; to rejoin it, remove --restored; "+
			"to start a separate copy, pass --join with an address of the copy", ErrClusterIsRunning, m.Address))
	case !m.IsMember || isCopy:
	case !m.Fences(top.HandshakeID()): // No recovery of the listener has replaced this node's ID.
	case m.Alias != 0 && s.Request == nil: // The restored cluster awaits this node's snapshot.
		p.interruptAfter(nil, ErrRestartRestored)
	default:
		p.fenceSelf(ErrFenced)
	}
}

// OnForeignDial implements peer.Config.OnForeignDial, for a dialer that expects this node.
func (p *Participant) OnForeignDial(d peer.ForeignDial) {
	top, s := p.cfg.Members.KnownTopology(), p.cfg.Journal.load()
	switch {
	case top == nil || p.isInterrupted.Load() || d.Want != p.cfg.Self || s.Request != nil:
	case p.isRestoring && d.Cluster == top.HandshakeID():
		p.ignoreRestored()
	case p.IsOutlivedBy(d):
		p.fenceSelf(fmt.Errorf("this node was recovered from an old copy, and its cluster is still running at %s; "+
			"save any new keys with 'unkai export --data DIR', and replace this node in that cluster: %w",
			d.Address, topology.ErrRemoved))
	}
}

// IsOutlivedBy reports whether a dialer belongs to the cluster from which this node was recovered, and that cluster
// has a majority of managers that the recovery did not know.
// d.Want is the node that the dialer expects here, and d.Managers are the managers that it reaches.
func (p *Participant) IsOutlivedBy(d peer.ForeignDial) bool {
	top := p.cfg.Members.KnownTopology()
	if top == nil || d.Want != p.cfg.Self || !slices.Contains(top.Recovery.Fenced, d.Cluster) {
		return false
	}
	return sliceutil.Count(d.Managers, func(id kv.NodeID) bool { return !p.wasKnown(id) }) >= d.Majority
}

func (p *Participant) ignoreRestored() {
	p.cfg.Log.Warn("ignoring --restored: other nodes of this cluster are running without it",
		"hint", "remove the setting; to restore the whole cluster, stop all of its nodes first")
	p.interruptAfter(nil, ErrRestart)
}

// fenceSelf stops this node permanently.
func (p *Participant) fenceSelf(cause error) {
	err := p.cfg.Journal.update(func(s *state) bool {
		*s = state{Condition: s.Condition, Corrupt: s.Corrupt, KnownNodes: s.KnownNodes, Fenced: true}
		return true
	})
	p.interruptAfter(err, cause)
}
