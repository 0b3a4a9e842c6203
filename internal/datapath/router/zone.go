package router

import (
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/distance"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// A local namespace has always-writable keys with a coordinator in each zone, so that a request need not
// leave its zone. This file chooses that coordinator. A hedged read of any always-writable key uses the
// same choice.

// pickNearbyReplica returns the usable replica that serves this router's zone, or 0 if there is
// none. That is the zone's first replica, or else the first of the nearest ones, so all routers in
// the zone make the same choice.
func (r *Router) pickNearbyReplica(top *topology.View, route *topology.Route, usable func(unkai.NodeID) bool) unkai.NodeID {
	zone := r.ownZone(top)
	id := top.CoordinatorInZone(zone, route, usable)
	if id == 0 || zone == "" || top.ZoneOf(id) == zone {
		return id
	}
	var candidates quorum.Mask
	for i, id := range route.CurrentReplicas() {
		if id != 0 && usable(id) {
			candidates = candidates.With(i)
		}
	}
	nearest := distance.Nearest(route.Members, candidates, r.cfg.Network.RoundTrip)
	isNearest := func(id unkai.NodeID) bool { return nearest.Has(slices.Index(route.Members, id)) }
	return top.CoordinatorInZone("", route, isNearest)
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
