package router

import (
	"math/bits"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
)

// This file chooses the coordinator of a key in a local namespace, so that a request need not leave its zone. A
// hedged read of any always-writable key uses the same choice.

// pickNearbyReplica returns the replica that serves this router's zone, or 0 if there is
// none. That is the zone's first replica, or else the first of the nearest ones, so all routers in
// the zone make the same choice.
func (r *Router) pickNearbyReplica(
	top *topology.View, view *nodestate.View, route *topology.Route, tried []kv.NodeID,
) kv.NodeID {
	zone := r.ownZone(top)
	id := view.Coordinator(top, topology.Home{Zone: zone}, route, tried)
	if id == 0 || zone == "" || top.ZoneOf(id) == zone {
		return id
	}
	nearest := distance.Nearest(route.Members, view.EquallyRanked(route, id, tried), r.cfg.Network.RoundTrip)
	return route.Members[bits.TrailingZeros64(uint64(nearest))]
}

// ownZone returns the zone of this node. For a gateway it returns the nearest zone, which Run refreshes.
func (r *Router) ownZone(top *topology.View) string {
	if self, ok := top.Node(r.cfg.Self); ok {
		return self.Zone
	}
	if zone := r.nearestZone.Load(); zone != nil {
		return *zone
	}
	return r.updateNearestZone(top)
}

// updateNearestZone finds and returns the zone of the nearest node. It keeps the previous zone while
// that is about as near, because a change makes clients miss their own writes. Nodes that are down
// count too, so that a gateway fails over like the nodes in its zone.
func (r *Router) updateNearestZone(top *topology.View) string {
	previous := r.nearestZone.Load()
	var zone string
	var shortest, toPrevious time.Duration
	for _, n := range top.Nodes {
		roundTrip := r.cfg.Network.RoundTrip(n.ID)
		if roundTrip == 0 {
			continue
		}
		if shortest == 0 || roundTrip < shortest {
			zone, shortest = n.Zone, roundTrip
		}
		isInPrevious := previous != nil && n.Zone == *previous
		if isInPrevious && (toPrevious == 0 || roundTrip < toPrevious) {
			toPrevious = roundTrip
		}
	}
	if toPrevious != 0 && distance.IsSimilar(shortest, toPrevious) {
		return *previous
	}
	if shortest != 0 {
		r.nearestZone.Store(&zone)
	}
	return zone
}
