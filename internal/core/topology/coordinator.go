package topology

import (
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// Home selects the replicas that come first in a key's order of coordinators. At most one field is set. The zero
// value selects all replicas, which keeps the bucket's order.
type Home struct {
	Zone string
	Node kv.NodeID
}

// HomeOf returns the home of a key. A home zone takes precedence over the home node.
//
// The home node applies only to strong keys, which are linearizable with any coordinator. An always-writable key can
// have stale reads when its coordinator changes.
func (v *View) HomeOf(p Place) Home {
	zone := v.HomeZone(p.Namespace)
	if p.IsEventual {
		return Home{Zone: zone}
	}
	return v.StrongHome(zone)
}

// StrongHome returns the home of the strong keys with the given home zone, which may be empty.
func (v *View) StrongHome(zone string) Home {
	if zone != "" {
		return Home{Zone: zone}
	}
	return Home{Node: v.HomeNode}
}

// IsAtHome reports whether home selects a node.
func (t *NodeTable) IsAtHome(home Home, id kv.NodeID) bool {
	if home.Node != 0 {
		return id == home.Node
	}
	return home.Zone == "" || t.ZoneOf(id) == home.Zone
}

// SetHomeNode makes a member the home node. The ID 0 removes the home node.
func (t *Topology) SetHomeNode(id kv.NodeID) (Topology, error) {
	if _, isMember := t.Node(id); id != 0 && !isMember {
		return Topology{}, fmt.Errorf("topology: node %v is not a member", id)
	}
	next := t.cloneNext()
	next.HomeNode = id
	return next, nil
}

// Coordinator returns the first node in the key's order of coordinators for which usable is true, or
// 0 if there is none. The order holds the route's current replicas, starting with those at the key's
// home. It depends only on the topology, so routers that agree on usable choose the same node. The keys of a
// local namespace have one order per zone instead (Place.IsLocal).
func (v *View) Coordinator(p Place, usable func(kv.NodeID) bool) kv.NodeID {
	return v.CoordinatorAt(v.HomeOf(p), p.Route, usable)
}

// PrimaryCoordinator returns the node that coordinates the key while all replicas are up.
func (v *View) PrimaryCoordinator(p Place) kv.NodeID {
	return v.Coordinator(p, func(kv.NodeID) bool { return true })
}

// CoordinatorAt is like Coordinator, but prefers the given home.
func (t *NodeTable) CoordinatorAt(home Home, r *Route, usable func(kv.NodeID) bool) kv.NodeID {
	var isAtHome func(kv.NodeID) bool
	if home != (Home{}) {
		isAtHome = func(id kv.NodeID) bool { return t.IsAtHome(home, id) }
	}
	isUsable := func(id kv.NodeID) bool { return id != 0 && usable(id) }
	i := ring.PickCoordinator(r.CurrentReplicas(), isAtHome, isUsable)
	if i < 0 {
		return 0
	}
	return r.Members[i]
}
