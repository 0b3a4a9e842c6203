package coordinator

import (
	"errors"
	"slices"
	"sync"

	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// poll asks the members of a route one thing, and tells its leader once: when
// enough have agreed, or never will. Whoever answers later is heard by nobody;
// the poll is used again when all have.
type poll struct {
	c     *Coordinator
	route *topology.Route
	phase register.Phase
	hold  int // as round.hold, or 0
	// Who is told: a round's leader, or the batch of a direct read.
	work  *work
	round *round
	task  *task
	asks  []ask
	// Of a direct read: who is asked for the item, and whether this node has no replica of it.
	items quorum.Mask
	away  bool

	mu    sync.Mutex
	tally register.Votes
	asked quorum.Mask
	open  int // asked and not answered
	// late have answered when it was decided; want are waited for though the others are
	// enough.
	late, want quorum.Mask
	last       int  // who has answered last of those that were waited for
	over       bool // decided: the tally stands still
	left       bool // the leader needs it no more
	err        error
	full       quorum.Mask // have refused for lack of space
	stale      bool        // somebody is in another epoch
}

// ask is the question to one member.
type ask struct {
	replica.Call
	poll   *poll
	member int
}

// OnCallDone implements replica.Answered.
func (a *ask) OnCallDone(*replica.Call) {
	q := a.poll
	if q.answered(a) {
		q.tell()
	}
}

// poll is a new poll of what is asked of a route.
func (c *Coordinator) poll(w *work, route *topology.Route, phase register.Phase) *poll {
	q := c.polls.Get().(*poll)
	q.c, q.work, q.route, q.phase, q.last = c, w, route, phase, 0
	n := len(route.Members)
	if cap(q.asks) < n {
		q.asks = slices.Grow(q.asks, n-len(q.asks))
	}
	q.asks = q.asks[:n]
	for i := range q.asks {
		q.asks[i].poll, q.asks[i].member = q, i
	}
	return q
}

// send asks those members that were not asked yet, each the question that fill
// writes down, and reports whether the poll is decided already: then nobody
// else will tell.
func (q *poll) send(members quorum.Mask, fill func(*ask)) (decided bool) {
	q.mu.Lock()
	if q.over { // it is being told already
		q.mu.Unlock()
		return false
	}
	members &^= q.asked
	q.asked |= members
	q.open += members.Count()
	q.mu.Unlock()
	for i := range q.asks {
		if !members.Has(i) {
			continue
		}
		a := &q.asks[i]
		a.Done, a.Buf = a, a.Buf[:0]
		fill(a)
		if q.put(a) && q.answered(a) {
			decided = true
		}
	}
	return decided
}

// put asks one member and reports whether it has answered.
func (q *poll) put(a *ask) bool {
	id := q.route.Members[a.member]
	to := q.c.cfg.Local
	if id != q.c.cfg.Self {
		if to = q.c.remote(id); to == nil {
			a.Status, a.Err = replica.Failed, ErrTooFewReplicas
			return true
		}
	}
	switch q.phase {
	case register.Confirming:
		return to.Read(&a.Call)
	case register.Preparing:
		return to.Prepare(&a.Call)
	default:
		return to.Accept(&a.Call)
	}
}

// answered counts an answer and reports whether it decided the poll.
func (q *poll) answered(a *ask) bool {
	q.mu.Lock()
	q.open--
	decided := false
	if q.over {
		q.late = q.late.With(a.member)
	} else {
		q.count(a)
		q.over = q.decided()
		decided = q.over
		q.last = a.member
	}
	free := q.left && q.open == 0
	q.mu.Unlock()
	if free {
		q.recycle()
	}
	return decided
}

func (q *poll) count(a *ask) {
	t, i := &q.tally, a.member
	switch a.Status {
	case replica.OK:
		rec := &a.Found.Record
		switch q.phase {
		case register.Confirming:
			t.RecordVersion(i, register.State{Promised: a.HighestBallot, Accepted: rec.Ballot, Epoch: rec.Epoch})
		case register.Preparing:
			t.RecordPromise(i, register.State{Promised: rec.Promise, Accepted: rec.Ballot, Epoch: rec.Epoch}, a.MinBallot)
		default:
			t.RecordAccept(i)
		}
	case replica.Rejected:
		t.RecordReject(i, a.HighestBallot)
	case replica.Unknown:
		t.RecordUnknown(i)
		q.note(a.Err)
	case replica.Fenced:
		t.RecordFailure(i)
		q.stale = true
		if a.Epoch > q.route.Epoch {
			q.c.cfg.OnNewerTopology(q.route.Members[i])
		}
	default:
		t.RecordFailure(i)
		q.note(a.Err)
		if errors.Is(a.Err, store.ErrFull) {
			q.full = q.full.With(i)
		}
	}
}

// note keeps the error that says most.
func (q *poll) note(err error) {
	if q.err == nil || errors.Is(q.err, ErrTooFewReplicas) {
		q.err = err
	}
}

func (q *poll) decided() bool {
	t := &q.tally
	switch q.phase {
	case register.Confirming:
		return q.open == 0 || q.chosen() && (!q.away || q.tally.Yes&q.items != 0)
	case register.Preparing:
		if q.open > 0 && q.want&^t.Responded() != 0 {
			return false
		}
		return q.route.Prepare.IsMet(t.Yes) || q.route.Prepare.IsImpossible(t.No|t.Unknown)
	default:
		return q.accepted(t.Yes) || q.unacceptable(t.No|t.Unknown)
	}
}

// chosen reports whether the highest version seen is certainly chosen.
func (q *poll) chosen() bool { return q.route.IsChosen(q.tally.Epoch, q.tally.Yes) }

// reopen makes a poll that was decided for want of answers wait for more.
func (q *poll) reopen() {
	q.mu.Lock()
	q.over = false
	q.mu.Unlock()
}

// hear makes a poll that is decided count those who have answered since, and wait for
// some members of whom nothing is known. It reports whether there was any of the one and
// of the other; whoever is waited for is waited for once. The one who leads now is told:
// who asked may have left.
func (q *poll) hear(w *work, members quorum.Mask) (heard, open bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.work = w
	for i := range q.asks {
		if q.late.Has(i) {
			q.count(&q.asks[i])
			heard = true
		}
	}
	members &= q.asked &^ q.tally.Responded()
	q.late = 0
	if open = q.open > 0 && members&^q.want != 0; open {
		q.want, q.over = q.want|members, false
	}
	return heard, open
}

// best is the answer of the first member that holds the highest version.
func (q *poll) best() *replica.Call { return &q.asks[q.tally.Holder].Call }

// own is this node's member number; -1 when it is none.
func (c *Coordinator) own(route *topology.Route) int {
	return slices.Index(route.Members, c.cfg.Self)
}

// tell lets the leader go on, or somebody new when it has left.
func (q *poll) tell() {
	if q.work.post(event{poll: q}) {
		return
	}
	if q.round != nil {
		q.c.adopt(q.round)
	} else {
		q.leave() // a direct read that nobody waits for
	}
}

// leave says that the leader needs the poll no more.
func (q *poll) leave() {
	q.mu.Lock()
	q.left = true
	q.over = true
	free := q.open == 0
	q.mu.Unlock()
	if free {
		q.recycle()
	}
}

func (q *poll) recycle() {
	kept := 0
	for i := range q.asks {
		a := &q.asks[i]
		a.Reset()
		kept += cap(a.Buf)
	}
	if kept > maxKept {
		clear(q.asks)
	}
	q.work, q.round, q.task, q.route = nil, nil, nil, nil
	q.items, q.away, q.full = 0, false, 0
	q.hold, q.tally, q.asked, q.late, q.want, q.over, q.left, q.err, q.stale = 0, register.Votes{}, 0, 0, 0, false, false, nil, false
	q.c.polls.Put(q)
}
