package router

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
)

// pickNode returns the node to send op to, or 0 if no candidate remains. That is normally the key's coordinator in
// view. If all replicas are down, a strong key still goes to one of them, and an always-writable key to a fallback
// node. In a read-only batch, a strong key first goes to this node if it is a current replica, because a plain read
// needs no coordinator. The nodes in tried are not candidates.
func (r *Router) pickNode(
	top *topology.View, view *nodestate.View, op *kv.Op, tried []kv.NodeID, readOnly bool,
) kv.NodeID {
	place := top.Locate(op)
	isFirstStrongRead := readOnly && !place.IsEventual && len(tried) == 0
	if isFirstStrongRead && slices.Contains(place.Route.CurrentReplicas(), r.cfg.Self) {
		return r.cfg.Self
	}
	if id := r.pickReplica(top, view, place, tried); id != 0 {
		return id
	}
	if !place.IsEventual {
		return top.Coordinator(place, func(id kv.NodeID) bool { return !slices.Contains(tried, id) })
	}
	// Prefer a fallback node that is healthy or starting. The second try accepts any node that is not down.
	for _, worst := range [...]nodestate.State{nodestate.Starting, nodestate.Stalled} {
		isUsable := func(id kv.NodeID) bool { return view.State(id) <= worst && !slices.Contains(tried, id) }
		if fallbacks := top.Fallbacks(place.Bucket, 1, isUsable); len(fallbacks) > 0 {
			return fallbacks[0]
		}
	}
	return 0
}

// pickReplica returns the key's coordinator, or for a local key the replica that serves this zone.
func (r *Router) pickReplica(
	top *topology.View, view *nodestate.View, place topology.Place, tried []kv.NodeID,
) kv.NodeID {
	if place.IsEventual && place.IsLocal() {
		return r.pickNearbyReplica(top, view, place.Route, tried)
	}
	return view.Coordinator(top, top.HomeOf(place), place.Route, tried)
}

// pickHedgeNode returns the node at which to repeat a read, or 0 if all candidates are slow or down.
func (r *Router) pickHedgeNode(top *topology.View, view *nodestate.View, op *kv.Op, tried []kv.NodeID) kv.NodeID {
	var id kv.NodeID
	if place := top.Locate(op); place.IsEventual {
		id = r.pickNearbyReplica(top, view, place.Route, tried)
	} else {
		id = r.pickReplica(top, view, place, tried)
	}
	if view.IsSlow(id) {
		return 0
	}
	return id
}
