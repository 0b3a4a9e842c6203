package peer

import (
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

// maxSleepTicks is the longest sleep of the monitor goroutine (Transport.monitorConns). Wakeups take
// nearly all the CPU time of an idle node.
const maxSleepTicks = int64(250 * time.Millisecond / tick)

// clock counts the ticks in which a Transport measures its liveness timeouts. When no deadline is near,
// the monitor goroutine sleeps for many ticks at a time. The count never advances by more than the
// planned sleep, so a pause of this process does not count as elapsed time.
//
// A node that resumes after a pause therefore does not mistake its own pause for the silence of its peers. Call
// deadlines use real time instead (now).
type clock struct {
	start  time.Time
	last   atomic.Pointer[clockState]
	wakeup wait.Signal // Wakes the monitor goroutine early

	lastPause atomic.Pointer[pause] // nil until the first one
}

// pause is a time in which the monitor goroutine was due, but did not run. Both values are on the scale of clock.now.
type pause struct{ start, end int64 }

// findPause returns the time from the monitor goroutine's planned wakeup until now. It returns nil if that is shorter
// than maxTimeoutTicks, the longest silence that a peer tolerates before it closes its connections.
func (s *clockState) findPause(now int64) *pause {
	due := s.wokeAt + s.sleepTicks*int64(tick)
	if now-due < maxTimeoutTicks*int64(tick) {
		return nil
	}
	return &pause{due, now}
}

// LastPause returns the end and the length of this process's last pause that outlasted the peers' timeouts. Both are
// zero if there was none.
func (t *Transport) LastPause() (end time.Time, length time.Duration) {
	// The caller may run before the monitor goroutine has recorded the pause.
	p := t.clock.last.Load().findPause(t.clock.now())
	if p == nil {
		p = t.clock.lastPause.Load()
	}
	if p == nil {
		return end, 0
	}
	return t.clock.start.Add(time.Duration(p.end)), time.Duration(p.end - p.start)
}

// clockState is the state of the clock when the monitor goroutine last woke.
type clockState struct {
	ticks      int64 // Never 0, which other fields use for "unset"
	wokeAt     int64 // On the scale of clock.now
	sleepTicks int64 // Planned sleep
}

func newClock() *clock {
	c := &clock{start: time.Now(), wakeup: wait.NewSignal()}
	// Start high enough that sendPing's backdated tick is positive.
	c.last.Store(&clockState{ticks: 1 + heartbeatTicks, sleepTicks: 1})
	return c
}

// now returns the nanoseconds since the clock started. Call deadlines use this scale.
func (c *clock) now() int64 { return int64(time.Since(c.start)) }

// currentTick returns the tick. It stays below the end of the planned sleep until advance is called.
func (c *clock) currentTick() int64 {
	state := c.last.Load()
	if state.sleepTicks == 1 {
		return state.ticks
	}
	return state.ticks + min((c.now()-state.wokeAt)/int64(tick), state.sleepTicks-1)
}

// advance updates the clock when the monitor goroutine wakes. It returns the time, the tick, and
// the number of ticks by which the goroutine overslept. early means that wakeMonitor ended the sleep.
func (c *clock) advance(early bool) (now, ticks, late int64) {
	state := c.last.Load()
	now = c.now()
	if p := state.findPause(now); p != nil {
		c.lastPause.Store(p)
	}
	passed := (now - state.wokeAt) / int64(tick)
	ticks = state.ticks + state.sleepTicks
	wokeAt := now
	if early && passed < state.sleepTicks {
		ticks = state.ticks + passed
		wokeAt = state.wokeAt + passed*int64(tick)
	}
	c.last.Store(&clockState{ticks: ticks, wokeAt: wokeAt, sleepTicks: 1})
	return now, ticks, max(0, passed-state.sleepTicks)
}

// setSleepTicks records how long the monitor goroutine will sleep, counted from when it woke.
func (c *clock) setSleepTicks(n int64) {
	state := *c.last.Load()
	state.sleepTicks = n
	c.last.Store(&state)
}

func (c *clock) wakeMonitor() { c.wakeup.Notify() }

// wakeBy wakes the monitor goroutine if it would otherwise sleep past deadline.
func (c *clock) wakeBy(deadline int64) {
	if state := c.last.Load(); state.sleepTicks > 1 && deadline < state.wokeAt+state.sleepTicks*int64(tick) {
		c.wakeMonitor()
	}
}
