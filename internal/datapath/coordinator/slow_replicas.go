package coordinator

import (
	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// While the other replicas of a key form its quorums, a slow replica is avoided: it serves no read, and
// no round waits for it. It still receives each write for which its connection has space, and its
// vote counts if it arrives.

func (c *Coordinator) isSlow(id unkai.NodeID) bool { return c.cfg.Slow != nil && c.cfg.Slow(id) }

func (c *Coordinator) isStalled(id unkai.NodeID) bool {
	return c.cfg.Stalled != nil && c.cfg.Stalled(id)
}

// avoidedMembers returns the slow members of a route, or none if a quorum needs one of them.
func (c *Coordinator) avoidedMembers(route *topology.Route) (slow quorum.Mask) {
	for i, id := range route.Members {
		if c.isSlow(id) {
			slow = slow.With(i)
		}
	}
	if slow == 0 {
		return 0
	}
	others := c.liveMembers(route) &^ slow
	for i, id := range route.Members {
		if c.cfg.Full != nil && c.cfg.Full(id) {
			others &^= quorum.Mask(0).With(i)
		}
	}
	if !route.Write.IsMet(others) || !route.Read.IsMet(others) {
		return 0
	}
	return slow
}

// missingVotes returns the members that a prepare or accept does not wait for. After a rejection,
// another attempt is faster than the vote of an avoided member.
func (q *quorumCall) missingVotes() quorum.Mask {
	missing := q.votes.No | q.votes.Unknown
	if q.fenced != 0 || q.votes.MaxPromised != 0 {
		missing |= q.avoided &^ q.votes.Yes
	}
	return missing
}

// awaitsOnlyAvoided reports whether all other members have returned their versions.
func (q *quorumCall) awaitsOnlyAvoided() bool {
	return q.avoided != 0 && q.err == nil && q.sent&^q.avoided&^q.votes.Responded() == 0
}
