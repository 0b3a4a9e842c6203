package coordinator

import (
	"unkai/internal/core/command"
	"unkai/internal/core/quorum"
)

// A namespace may ask that more replicas hold a change of a strong key than it takes to have it
// chosen. While they do not, its coordinator acts as if it did not know that it is chosen: it looks
// for what became of it, and proposes it again. So nothing else has to know of such namespaces.

// holders is how many replicas are to hold what the round has made of its key, if that is more
// than the route asks for; else 0. Who has only read needs no more.
func (r *round) holders() int {
	if r.hold == 0 {
		return 0
	}
	for t := r.serving; t != nil; t = t.next {
		if t.mutant && !command.IsReadOnly(t.op) {
			return r.hold
		}
	}
	return 0
}

// held reports whether so many are among these members.
func (q *poll) held(m quorum.Mask) bool {
	return q.hold == 0 || (m&q.route.Write.Current.Members).Count() >= q.hold
}

// accepted reports whether so many have accepted what was proposed that it can be answered.
func (q *poll) accepted(yes quorum.Mask) bool { return q.route.Write.IsMet(yes) && q.held(yes) }

// unacceptable reports whether it never will be once these have not.
func (q *poll) unacceptable(not quorum.Mask) bool {
	return q.route.Write.IsImpossible(not) || !q.held(^not)
}

// unheld reports whether fewer than have to hold it seem to be alive.
func (c *Coordinator) unheld(r *round) bool {
	q := poll{route: r.route, hold: r.holders()}
	return !q.held(c.living(r.route))
}
