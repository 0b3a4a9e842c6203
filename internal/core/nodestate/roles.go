package nodestate

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// asCoordinator returns the state by which routers rank a node. All routers must choose alike, and a gateway
// cannot tell that a node is starting. Such a node rejects the request, and the router tries the next one.
func (s State) asCoordinator() State {
	if s == Starting {
		return Healthy
	}
	return s
}

// Coordinator returns the node that runs the operations on a key, or 0 if all candidates are down. The candidates
// are the current replicas that are not in tried. It prefers a healthy one to a slow one, and a slow one to a stalled
// one. Among equals, it returns the first at the key's home, or else the first.
func (v *View) Coordinator(
	top *topology.View, home topology.Home, route *topology.Route, tried []kv.NodeID,
) kv.NodeID {
	// A lower State is better: Healthy < Starting < Slow < Stalled < Down.
	var best kv.NodeID
	bestState, isBestAtHome := Down, true // A node that is down cannot beat this, even at home
	for _, id := range route.CurrentReplicas() {
		state := v.State(id).asCoordinator()
		if state > bestState || slices.Contains(tried, id) {
			continue
		}
		isAtHome := top.IsAtHome(home, id)
		if state == Healthy && isAtHome {
			return id
		}
		if state < bestState || (isAtHome && !isBestAtHome) {
			best, bestState, isBestAtHome = id, state, isAtHome
		}
	}
	return best
}

// KeyCoordinator is Coordinator for a key's place. The keys of a local namespace have one coordinator per zone instead.
func (v *View) KeyCoordinator(top *topology.View, place topology.Place) kv.NodeID {
	return v.Coordinator(top, top.HomeOf(place), place.Route, nil)
}

// EquallyRanked returns the current replicas whose state makes them as good a coordinator as node id, except for
// those in tried.
func (v *View) EquallyRanked(route *topology.Route, id kv.NodeID, tried []kv.NodeID) (m quorum.Mask) {
	state := v.State(id).asCoordinator()
	for i, other := range route.CurrentReplicas() {
		if v.State(other).asCoordinator() == state && !slices.Contains(tried, other) {
			m = m.With(i)
		}
	}
	return m
}

// Leader returns the node that runs a bucket's background work, as node self sees it. It is 0 if there is none.
//
// The current replicas are in their usual order, except that those at home come first. The leader is the first healthy
// one, unless self comes before it. In that case self leads, or gives way to a later replica in a better state. If
// self is slow, it gives way only after all later replicas have learned that it is slow. Peer.Unaware marks
// those that may not have.
//
// This rule ensures that some replica leads, even if the nodes disagree about which of them are slow. Consider the
// first replica that has not given way. All replicas before it have, so it knows that they are slow, and it leads. Two
// nodes may lead at once, which is safe.
func (v *View) Leader(top *topology.View, home topology.Home, route *topology.Route, self kv.NodeID) kv.NodeID {
	var buf [maxInlineReplicas]kv.NodeID
	order := appendInOrder(buf[:0], top, home, route)
	first := v.findFirstInLine(order, self)
	if first < 0 {
		return 0
	}
	leader := order[first]
	if leader != self {
		return leader
	}
	for _, id := range order[first+1:] {
		switch p := v.Peer(id); {
		case p.State == Down || p.State == Starting:
		case p.Unaware:
			return self
		case p.State < v.State(leader):
			leader = id
		}
	}
	return leader
}

// IsFirstInLine reports whether node self leads a bucket, or would if it were healthy.
func (v *View) IsFirstInLine(top *topology.View, home topology.Home, route *topology.Route, self kv.NodeID) bool {
	var buf [maxInlineReplicas]kv.NodeID
	order := appendInOrder(buf[:0], top, home, route)
	first := v.findFirstInLine(order, self)
	return first >= 0 && order[first] == self
}

// FirstUp returns the first current replica that is not down, or 0. It counts a bucket's keys for statistics. Their sum
// needs exactly one node per bucket, and nodes disagree less about liveness than about speed.
func (v *View) FirstUp(route *topology.Route) kv.NodeID {
	if i := slices.IndexFunc(route.CurrentReplicas(), v.IsUp); i >= 0 {
		return route.Members[i]
	}
	return 0
}

// maxInlineReplicas covers the usual replication factors. The order of more replicas is allocated.
const maxInlineReplicas = 8

// findFirstInLine returns the index of the first node that is healthy or is self, or -1.
func (v *View) findFirstInLine(order []kv.NodeID, self kv.NodeID) int {
	return slices.IndexFunc(order, func(id kv.NodeID) bool { return id == self || v.State(id) == Healthy })
}

// appendInOrder appends the current replicas, starting with those at home.
func appendInOrder(order []kv.NodeID, top *topology.View, home topology.Home, route *topology.Route) []kv.NodeID {
	if home == (topology.Home{}) {
		return append(order, route.CurrentReplicas()...)
	}
	for _, wantsHome := range [...]bool{true, false} {
		for _, id := range route.CurrentReplicas() {
			if top.IsAtHome(home, id) == wantsHome {
				order = append(order, id)
			}
		}
	}
	return order
}

// AwaitsRounds reports whether a coordinator waits until another node has finished its rounds in a bucket (package
// handover). Rounds that compete can leave a write in doubt. It waits for a required replica, whose response it needs
// anyway. It also waits for a slow node that is busy, because that node has many rounds in progress.
func (v *View) AwaitsRounds(route *topology.Route, id kv.NodeID) bool {
	if !v.IsSlow(id) {
		return v.IsUp(id)
	}
	replicas := v.Replicas(route)
	i := slices.Index(route.Members, id)
	isRequired := i >= 0 && !replicas.Optional(route, replicas.Full).Has(i)
	return isRequired || v.IsBusy(id)
}

// ExtendsTimeout reports whether a round's timeout starts again. It does if a replica is busy, and the replicas that
// may still respond form a write quorum.
func (v *View) ExtendsTimeout(route *topology.Route) bool {
	var busy quorum.Mask
	for i, id := range route.Members {
		if v.IsBusy(id) {
			busy = busy.With(i)
		}
	}
	replicas := v.Replicas(route)
	responsive := replicas.Up &^ replicas.Stalled
	return busy != 0 && route.Write.IsMet(responsive|busy)
}
