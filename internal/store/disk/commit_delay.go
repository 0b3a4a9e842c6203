package disk

import (
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

const (
	// minWritesForDelay is the smallest number of writers for which a commit group is delayed. With fewer, a
	// delay gains nothing.
	minWritesForDelay = 4
	// The limits of the two kinds of delay. See commitDelay.
	// They bound the latency that a delay adds on a slow disk.
	maxShortDelay = time.Millisecond
	maxLongDelay  = 5 * time.Millisecond
	// A long delay fails if the acknowledged writers do not write again before it ends.
	// After maxFailures, the next backoffGroups commit groups get a short delay. Each successful long delay
	// cancels one failure.
	maxFailures   = 2
	backoffGroups = 32
)

// commitDelay delays a commit group for the writers that the previous commit group acknowledged. If they write again
// immediately, they can share one fsync. The delay lasts at most as long as that commit took.
//
// A long delay waits for those writers in addition to the ones that are already queued. Otherwise the
// two sets would alternate, and every write would wait for two fsyncs. It only adds latency if writes
// arrive independently of the acknowledgments, so the committer then backs off to a short delay. That
// one ends when the commit group is about as large as the previous one.
//
// Writes with LazySync do not count, because no client waits for them.
type commitDelay struct {
	pending atomic.Int64 // Writes without LazySync that are not durable yet
	target  atomic.Int64 // The value of pending at which the delay ends
	reached wait.Signal  // Signaled when target is reached

	// Only the committer uses these fields.
	timer       *time.Timer
	last        groupSummary // Of the previous commit group; awaitWriters uses it only once
	failures    int          // Failed long delays, from 0 to maxFailures
	shortGroups int          // Commit groups until the next long delay
}

// groupSummary describes a commit group at the time when it became durable.
type groupSummary struct {
	writes   int64 // Writes without LazySync in the commit group
	queued   int64 // Writes that arrived during the commit
	duration time.Duration
	end      time.Time
}

// noTarget is a target that is never reached.
const noTarget = 1 << 62

func newCommitDelay() *commitDelay {
	c := &commitDelay{reached: wait.NewSignal(), timer: time.NewTimer(time.Hour)}
	c.timer.Stop()
	c.target.Store(noTarget)
	return c
}

// onWrite is called for each write without LazySync.
func (c *commitDelay) onWrite() {
	if c.pending.Add(1) >= c.target.Load() {
		c.reached.Notify()
	}
}

// onCommit is called before the writes of a durable commit group are acknowledged.
func (c *commitDelay) onCommit(writes int64, start time.Time) {
	now := time.Now()
	c.last = groupSummary{
		writes:   writes,
		queued:   c.pending.Add(-writes),
		duration: now.Sub(start),
		end:      now,
	}
}

// awaitWriters blocks until the next commit group should start.
func (c *commitDelay) awaitWriters() {
	last := c.last
	c.last = groupSummary{}
	expected := last.writes - last.writes/8 // The delay does not wait for the last eighth
	if c.shortGroups > 0 {
		c.shortGroups--
		if last.writes >= minWritesForDelay && time.Since(last.end) <= maxShortDelay {
			c.awaitPending(expected, min(last.duration, maxShortDelay))
		}
		return
	}
	limit := min(last.duration, maxLongDelay)
	if last.writes+last.queued < minWritesForDelay || time.Since(last.end) > max(limit, maxShortDelay) {
		return
	}
	c.awaitPending(last.queued+expected, limit)
	// Writes that are independent of the acknowledgments arrive as fast during the delay as during the commit, so they
	// add about last.queued at most. More than twice as many show that the acknowledged writers have written again.
	arrived := c.pending.Load() - last.queued
	writersReturned := arrived >= expected || arrived > max(2*last.queued, expected/2)
	if writersReturned {
		c.failures = max(c.failures-1, 0)
		return
	}
	c.failures++
	if c.failures >= maxFailures {
		c.failures = maxFailures
		c.shortGroups = backoffGroups
	}
}

// awaitPending blocks until target writes are pending, or until the timeout.
func (c *commitDelay) awaitPending(target int64, timeout time.Duration) {
	select {
	case <-c.reached: // Discard a signal from an earlier commit group
	default:
	}
	c.target.Store(target)
	defer c.target.Store(noTarget)
	if c.pending.Load() >= target {
		return
	}
	c.timer.Reset(timeout)
	select {
	case <-c.reached:
		c.timer.Stop()
	case <-c.timer.C:
	}
}
