package node

import (
	"context"

	"unkai/internal/core/topology"
)

// This file applies the node's settings to the topology. Most of them take effect only when the node
// creates a cluster. Afterwards the topology decides, and the node warns about settings that differ from
// it.

// clampAutoReplace raises --auto-replace to the minimum, so that a pause or restart does not
// trigger it.
func (e *env) clampAutoReplace() {
	if requested := e.cfg.AutoReplace; requested != 0 && requested < e.cfg.MinAutoReplace {
		e.cfg.AutoReplace = e.cfg.MinAutoReplace
		e.cfg.Log.Warn("raised --auto-replace to the minimum", "asked", requested, "after", e.cfg.AutoReplace)
	}
}

// initialTopology returns the topology of a new cluster that contains only this node.
func (e *env) initialTopology() (topology.Topology, error) {
	c := e.cfg
	clusterID := e.randomID() | 1 // In the peer handshake, 0 means that a node has no cluster yet
	top := topology.New(clusterID, c.Buckets, c.N, c.R, c.W, e.topologyNode())
	if top.DefaultNamespace() != nil {
		c.Log.Info("keys are always writable (eventually consistent) because R+W <= N or W <= N/2",
			"n", c.N, "r", c.R, "w", c.W,
			"hint", "conflicting writes are kept as siblings; 'unkai namespace set' can make a key prefix strong")
	}
	top.AutoReplaceAfter = c.AutoReplace.Milliseconds()
	top.RaisedLevel = c.FeatureLevel
	if err := addInitialUsers(&top, c.InitialUsers); err != nil {
		return topology.Topology{}, err
	}
	return top, nil
}

// applyConfiguredQuorum writes the configured N, R and W to the topology of a single-node cluster.
// It logs the reason if that is not possible.
func (s *clusterServices) applyConfiguredQuorum(ctx context.Context) error {
	top := s.members.Topology()
	r, w := top.KeyQuorum(nil)
	if top.N == s.cfg.N && r == s.cfg.R && w == s.cfg.W {
		return nil
	}
	if len(top.Nodes) > 1 || top.HasReplicasJob() {
		return nil // checkClusterSettings reports this
	}
	if mode := top.Mode(top.DefaultNamespace()); mode != topology.ModeOf(s.cfg.N, s.cfg.R, s.cfg.W) {
		s.cfg.Log.Warn("ignoring --n, --r and --w: a restart cannot change the consistency mode",
			"keys_are", mode, "n", top.N, "r", r, "w", w,
			"hint", "to change the mode while there are no keys, run 'unkai namespace set' with an empty prefix")
		return nil
	}
	var quorumErr error
	_, err := s.members.ChangeTopology(ctx, func(t *topology.Topology) (next topology.Topology, err error) {
		next, err = t.SetQuorum(s.cfg.N, s.cfg.R, s.cfg.W)
		quorumErr = err
		return next, err
	})
	if quorumErr != nil {
		s.cfg.Log.Warn("ignoring --n, --r and --w: they conflict with the cluster's settings",
			"n", top.N, "r", r, "w", w, "err", quorumErr,
			"hint", "remove the settings, or set them to the values in this entry")
		return nil
	}
	return err
}

// onTopologyChange wakes the loops that follow the topology.
func (n *instance) onTopologyChange(*topology.Topology) {
	if p := n.keys.components.Load(); p != nil { // A scheduled flush can change the topology before they are open
		p.Migrator.NotifyChange()
		p.Turns.NotifyChange()
		p.Indexes.NotifyChange()
		p.Controller.NotifyChange()
		n.homing.NotifyChange()
	}
	n.inbound.watchServer.NotifyChange()
}
