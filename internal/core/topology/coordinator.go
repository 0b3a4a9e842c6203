package topology

import (
	"unkai"
	"unkai/internal/core/ring"
)

// Coordinator returns the first node in the key's order of coordinators for which usable is true, or
// 0 if there is none. The order holds the route's current replicas, starting with those in the key's
// home zone. It depends only on the topology, so routers that agree on usable choose the same node. The keys of a
// local namespace have one order per zone instead (Place.IsLocal).
func (v *View) Coordinator(p Place, usable func(unkai.NodeID) bool) unkai.NodeID {
	return v.CoordinatorInZone(v.HomeZone(p.Namespace), p.Route, usable)
}

// PrimaryCoordinator returns the node that coordinates the key while all replicas are up.
func (v *View) PrimaryCoordinator(p Place) unkai.NodeID {
	return v.Coordinator(p, func(unkai.NodeID) bool { return true })
}

// CoordinatorInZone is like Coordinator, but prefers the given zone. An empty zone prefers none.
func (t *NodeTable) CoordinatorInZone(zone string, r *Route, usable func(unkai.NodeID) bool) unkai.NodeID {
	var inZone func(unkai.NodeID) bool
	if zone != "" {
		inZone = func(id unkai.NodeID) bool { return t.ZoneOf(id) == zone }
	}
	i := ring.PickCoordinator(r.CurrentReplicas(), inZone, func(id unkai.NodeID) bool { return id != 0 && usable(id) })
	if i < 0 {
		return 0
	}
	return r.Members[i]
}
