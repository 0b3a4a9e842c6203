package coordinator

import "time"

const (
	minWritersForDelay = 8
	maxRoundDelay      = 2 * time.Millisecond
)

// roundDelay is the group commit of a hot key. The next round waits for the writers that the last one has
// served. They would otherwise split into groups that alternate, each with its own messages and fsyncs.
// The store's commit delay cannot prevent that, because it sees one write per round.
type roundDelay struct {
	awaited int // Tasks that have yet to arrive; 0 if the round does not wait
	timer   *time.Timer
}

// countArrival reports whether a new task ends the delay before its timer.
func (d *roundDelay) countArrival() bool {
	if d.awaited == 0 {
		return false
	}
	d.awaited--
	return d.awaited == 0 && d.timer.Stop()
}

// countWriters returns the number of tasks that have changed the item. Adjacent tasks of one batch count once.
func (r *round) countWriters() (n int) {
	var last *worker
	for t := r.serving; t != nil; t = t.next {
		if t.modified && t.worker != last {
			last = t.worker
			n++
		}
	}
	return n
}

// delayRound takes r from w until most of the writers have returned, or for maxRoundDelay.
func (c *Coordinator) delayRound(w *worker, r *round, writers int) {
	w.roundsLed--
	placeholder := &worker{roundsLed: 1} // w may run another batch in the meantime
	r.leader = placeholder
	s := c.stripeFor(r.hash)
	s.Lock()
	defer s.Unlock()
	r.delay = roundDelay{
		awaited: writers * 3 / 4,
		timer:   time.AfterFunc(maxRoundDelay, func() { c.passRound(placeholder, r) }),
	}
}
