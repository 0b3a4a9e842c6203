package disk

import (
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

const (
	// minWritesForDelay is the smallest group after which the next group is delayed. With fewer
	// writes, a delay gains nothing.
	minWritesForDelay = 4
	maxCommitDelay    = time.Millisecond
)

// commitDelay delays a group commit for the writers that the previous group acknowledged. Most of
// them write again immediately and can then share one fsync. The delay lasts at most as long as the
// previous commit took.
//
// Only the committer uses the fields other than target and reached.
type commitDelay struct {
	target       atomic.Int64 // memoryTier.pendingBytes at which the delay ends
	reached      wait.Signal  // Signaled when target is reached
	timer        *time.Timer
	lastWeight   int64         // Weight of the previous group
	lastWrites   int           // Number of writes in the previous group
	lastDuration time.Duration // Time that the previous commit took
	lastCommit   time.Time     // When the previous commit finished
}

// noTarget is a target that is never reached.
const noTarget = 1 << 62

func newCommitDelay() *commitDelay {
	c := &commitDelay{reached: wait.NewSignal(), timer: time.NewTimer(time.Hour)}
	c.timer.Stop()
	c.target.Store(noTarget)
	return c
}

// onWrite is called after each write with the new value of memoryTier.pendingBytes.
func (c *commitDelay) onWrite(pendingBytes int64) {
	if pendingBytes >= c.target.Load() {
		c.reached.Notify()
	}
}

// awaitWriters blocks until the pending writes weigh nearly as much as the previous group, or until
// the delay expires.
func (c *commitDelay) awaitWriters(pendingBytes *atomic.Int64) {
	target := c.lastWeight - c.lastWeight/8
	if c.lastWrites < minWritesForDelay || pendingBytes.Load() >= target || time.Since(c.lastCommit) > maxCommitDelay {
		return
	}
	select {
	case <-c.reached: // Discard a signal from an earlier group
	default:
	}
	c.target.Store(target)
	defer c.target.Store(noTarget)
	if pendingBytes.Load() >= target { // A write arrived before the target was published
		return
	}
	c.timer.Reset(min(c.lastDuration, maxCommitDelay))
	select {
	case <-c.reached:
		c.timer.Stop()
	case <-c.timer.C:
	}
}
