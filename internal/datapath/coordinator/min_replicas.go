package coordinator

import (
	"unkai/internal/core/command"
	"unkai/internal/core/quorum"
)

// A namespace may require a write to reach more replicas than a write quorum. Until it has, the
// coordinator treats the write as not known to be chosen: it checks the outcome and proposes the
// value again. No other component needs to know about this setting.

// requiredReplicas returns how many replicas must accept the round's value, or 0 if a write quorum
// is enough. A read-only round needs no extra replicas.
func (r *round) requiredReplicas() int {
	if r.minReplicas == 0 {
		return 0
	}
	for t := r.serving; t != nil; t = t.next {
		if t.modified && !command.IsReadOnly(t.op) {
			return r.minReplicas
		}
	}
	return 0
}

// hasMinReplicas reports whether m includes q.minReplicas members of the current replica set.
func (q *quorumCall) hasMinReplicas(m quorum.Mask) bool {
	return q.minReplicas == 0 || (m&q.route.Write.Current.Members).Count() >= q.minReplicas
}

// isAccepted reports whether enough replicas have accepted a value to acknowledge it.
func (q *quorumCall) isAccepted(yes quorum.Mask) bool {
	return q.route.Write.IsMet(yes) && q.hasMinReplicas(yes)
}

// isAcceptImpossible reports whether isAccepted cannot hold without the failed members.
func (q *quorumCall) isAcceptImpossible(failed quorum.Mask) bool {
	return q.route.Write.IsImpossible(failed) || !q.hasMinReplicas(^failed)
}

// lacksMinReplicas reports whether fewer than the required replicas appear able to accept a value.
func (c *Coordinator) lacksMinReplicas(r *round) bool {
	q := quorumCall{route: r.route, minReplicas: r.requiredReplicas()}
	if q.minReplicas == 0 {
		return false
	}
	able := c.liveMembers(r.route)
	for i, id := range r.route.Members {
		if c.isStalled(id) {
			able &^= quorum.Mask(0).With(i)
		}
	}
	return !q.hasMinReplicas(able)
}
