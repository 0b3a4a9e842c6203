package coordinator

import "time"

const (
	minWritersForDelay = 8                      // A round that served fewer writers is followed by the next one at once
	minRoundTime       = 100 * time.Microsecond // A faster round has no fsync or round trip to share
	maxRoundDelay      = 5 * time.Millisecond   // Limits the latency that the delay adds to a write
)

// roundDelay lets the writers of a hot key share a round. The next round waits for the writers that the last one
// has served. They would otherwise split into sets that alternate, each with its own messages and fsyncs. The
// store's commit delay cannot prevent that, because it sees one write per round.
//
// The lock of the key's stripe guards roundDelay.
type roundDelay struct {
	awaited int         // Tasks that have yet to arrive; 0 if the round does not wait
	timer   *time.Timer // Nil while the last round still completes its tasks
}

// countArrival reports whether a new task ends the delay before its timer. The task's worker must then
// lead the driver. The caller holds the stripe's lock.
func (d *roundDelay) countArrival() bool {
	if d.awaited == 0 {
		return false
	}
	d.awaited--
	return d.awaited == 0 && d.timer != nil && d.timer.Stop()
}

// countWriters returns the number of tasks that have changed the item. Adjacent tasks of one batch count once.
// Each batch has its own worker.
func (d *driver) countWriters() (n int) {
	var last *worker
	for t := d.serving; t != nil; t = t.next {
		if t.opState.IsModified() && t.worker != last {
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
	took := Uptime() - d.appliedAt // Since the round applied its tasks, just before its accept phase
	if took < minRoundTime {
		return 0
	}
	s := d.c.stripeFor(d.hash)
	s.Lock()
	defer s.Unlock()
	d.delay = roundDelay{awaited: writers * 3 / 4}
	return min(2*took, maxRoundDelay)
}

// tryDelayRound ends w's leadership of d and starts the delay. It returns false, and changes nothing, if
// the awaited writers have already returned.
//
// Exactly one of two events ends the delay. If the last awaited task arrives and stops the timer, its
// worker leads the next round (joinRound). Otherwise the timer calls passDriver, which gives d to the worker
// of the first queued task, or removes d if there is none.
func (c *Coordinator) tryDelayRound(w *worker, d *driver, delay time.Duration) bool {
	s := c.stripeFor(d.hash)
	s.Lock()
	defer s.Unlock()
	if d.delay.awaited == 0 {
		return false
	}
	// driversLed counts the drivers that a worker leads, and passDriver decrements it. A placeholder takes
	// over w's count, because w may run another batch in the meantime.
	w.driversLed--
	placeholder := &worker{driversLed: 1}
	d.leader = placeholder
	d.delay.timer = time.AfterFunc(delay, func() { c.passDriver(placeholder, d) })
	return true
}
