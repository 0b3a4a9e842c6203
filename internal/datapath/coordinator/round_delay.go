package coordinator

import "time"

const (
	minWritersForDelay = 8                      // A round that served fewer writers is followed by the next one at once
	minRoundTime       = 100 * time.Microsecond // A faster round has no fsync or round trip to share
	maxRoundDelay      = 5 * time.Millisecond   // Limits the latency that the delay adds to a write
)

// roundDelay is the group commit of a hot key. The next round waits for the writers that the last one has
// served. They would otherwise split into groups that alternate, each with its own messages and fsyncs.
// The store's commit delay cannot prevent that, because it sees one write per round.
type roundDelay struct {
	awaited int         // Tasks that have yet to arrive; 0 if the round does not wait
	timer   *time.Timer // Nil while the last round still completes its tasks
}

// countArrival reports whether a new task ends the delay before its timer.
func (d *roundDelay) countArrival() bool {
	if d.awaited == 0 {
		return false
	}
	d.awaited--
	return d.awaited == 0 && d.timer != nil && d.timer.Stop()
}

// countWriters returns the number of tasks that have changed the item. Adjacent tasks of one batch count once.
func (d *driver) countWriters() (n int) {
	var last *worker
	for t := d.serving; t != nil; t = t.next {
		if t.modified && t.worker != last {
			last = t.worker
			n++
		}
	}
	return n
}

// planDelay starts to count the writers that return, so it must precede their completion. It returns how
// long the next round may wait for them. A writer needs up to two round trips to return, and this round took one.
func (d *driver) planDelay() time.Duration {
	writers := d.countWriters()
	if writers < minWritersForDelay {
		return 0
	}
	took := Uptime() - d.appliedAt
	if took < minRoundTime {
		return 0
	}
	s := d.c.stripeFor(d.hash)
	s.Lock()
	defer s.Unlock()
	d.delay = roundDelay{awaited: writers * 3 / 4}
	return min(2*took, maxRoundDelay)
}

// tryDelayRound takes d from w, unless the awaited writers have already returned. The last of them leads
// d, or else the timer passes it on.
func (c *Coordinator) tryDelayRound(w *worker, d *driver, delay time.Duration) bool {
	s := c.stripeFor(d.hash)
	s.Lock()
	defer s.Unlock()
	if d.delay.awaited == 0 {
		return false
	}
	w.driversLed--
	placeholder := &worker{driversLed: 1} // w may run another batch in the meantime
	d.leader = placeholder
	d.delay.timer = time.AfterFunc(delay, func() { c.passDriver(placeholder, d) })
	return true
}
