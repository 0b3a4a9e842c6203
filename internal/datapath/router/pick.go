package router

import (
	"slices"

	"unkai"
	"unkai/internal/core/topology"
)

// This file chooses the node to which the router sends an operation. Routers that agree on the nodes'
// states choose the same coordinator for a key, unless it is a local key. A fallback node is not a replica, and
// stores the writes of an always-writable key as hints.
//
// A local key belongs to a namespace that has a coordinator in each zone (zone.go). A slow node is reachable, but
// responds much later than the others.

// nodeState orders nodes by preference.
type nodeState uint8

const (
	nodeHealthy nodeState = iota
	nodeSlow
	nodeDown
)

func (r *Router) classifyNode(id unkai.NodeID) nodeState {
	switch {
	case id != r.cfg.Self && !r.cfg.Network.IsAlive(id):
		return nodeDown
	case r.cfg.Slow != nil && r.cfg.Slow(id):
		return nodeSlow
	}
	return nodeHealthy
}

// pickNode returns the node to send op to, or 0 if no candidate remains. It prefers a healthy replica to a
// slow one. Without a live replica, a strong key goes to one that appears down, and an always-writable
// key to a fallback node. In a read-only batch, a strong key first goes to this node if it is a current
// replica.
//
// The nodes in tried are not candidates. For an always-writable key, neither are nodes that appear down.
// A fanout passes its own classify, so that a node's state is stable within a pass.
func (r *Router) pickNode(top *topology.View, op *unkai.Op, tried []unkai.NodeID, readOnly bool, classify func(unkai.NodeID) nodeState) unkai.NodeID {
	place, worst := top.Locate(op), nodeHealthy // usable accepts states up to worst
	usable := func(id unkai.NodeID) bool { return !slices.Contains(tried, id) && classify(id) <= worst }
	isFirstStrongRead := readOnly && !place.IsEventual && len(tried) == 0
	if isFirstStrongRead && slices.Contains(place.Route.CurrentReplicas(), r.cfg.Self) {
		return r.cfg.Self
	}
	for ; worst < nodeDown; worst++ {
		if id := r.pickReplica(top, place, usable); id != 0 {
			return id
		}
	}
	if !place.IsEventual {
		return top.Coordinator(place, usable)
	}
	for worst = nodeHealthy; worst < nodeDown; worst++ {
		if fallbacks := top.Fallbacks(place.Bucket, 1, usable); len(fallbacks) > 0 {
			return fallbacks[0]
		}
	}
	return 0
}

// pickReplica returns the first usable coordinator, or for a local key the replica that serves this zone.
func (r *Router) pickReplica(top *topology.View, place topology.Place, usable func(unkai.NodeID) bool) unkai.NodeID {
	if place.IsEventual && place.IsLocal() {
		return r.pickNearbyReplica(top, place.Route, usable)
	}
	return top.Coordinator(place, usable)
}
