package nodestate

import (
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// Replicas holds the states of a route's members.
type Replicas struct {
	Up       quorum.Mask // Not down
	Starting quorum.Mask
	Slow     quorum.Mask // Includes Stalled
	Stalled  quorum.Mask
	Full     quorum.Mask // Reject every write that needs more space
}

// Replicas returns the states of a route's members.
// A full store that still accepts the values that fit into its free slots (ReusesSpace) does not count as Full.
func (v *View) Replicas(route *topology.Route) (r Replicas) {
	for i, id := range route.Members {
		p := v.Peer(id)
		switch p.State {
		case Down:
			continue
		case Starting:
			r.Starting = r.Starting.With(i)
		case Stalled:
			r.Stalled = r.Stalled.With(i)
			r.Slow = r.Slow.With(i)
		case Slow:
			r.Slow = r.Slow.With(i)
		case Healthy:
		}
		r.Up = r.Up.With(i)
		if p.Full && !p.ReusesSpace {
			r.Full = r.Full.With(i)
		}
	}
	return r
}

// Optional returns the members that a request for a strong key does not wait for. The other members that are up
// are required. failed holds the members that have failed this request, or would.
//
// The slow members are optional if the others form the quorums. Otherwise the stalled ones are, on the same condition.
// A starting member is part of no quorum. An optional member serves no read. It receives each write for which its
// connection has space, and its response counts if it arrives.
func (r Replicas) Optional(route *topology.Route, failed quorum.Mask) quorum.Mask {
	if r.Slow == 0 {
		return 0
	}
	return r.optionalFor(route.Write, failed) & r.optionalFor(route.Read, failed)
}

// OptionalForCopies is Optional for a request that needs a number of the current replicas, as one for an
// always-writable key does.
func (r Replicas) OptionalForCopies(route *topology.Route, copies int, failed quorum.Mask) quorum.Mask {
	rule := quorum.Rule{Current: quorum.Group{Members: route.Write.Current.Members, Required: copies}}
	return r.optionalFor(rule, failed)
}

func (r Replicas) optionalFor(rule quorum.Rule, failed quorum.Mask) quorum.Mask {
	working := r.Up &^ r.Starting &^ failed
	switch {
	case rule.IsMet(working &^ r.Slow):
		return r.Slow
	case rule.IsMet(working &^ r.Stalled):
		return r.Stalled
	}
	return 0
}
