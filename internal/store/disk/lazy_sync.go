package disk

import (
	"sync/atomic"
	"time"
)

// No client waits for a write with store.Write.LazySync, such as an extra copy of an always-writable key. Such a
// write normally does not wake the committer. It arms a timer instead, and shares the fsync of any write that
// arrives in the meantime.

// lazySyncDelay is how long a LazySync write may wait to share an fsync with other writes. A Barrier ends the wait.
const lazySyncDelay = 5 * time.Millisecond

// lazySyncTimer wakes the committer shortly after the first queued LazySync write.
type lazySyncTimer struct {
	delay time.Duration // lazySyncDelay, except in tests
	armed atomic.Bool   // The timer is running
	timer *time.Timer
}

func (t *lazySyncTimer) initTimer(wake func()) {
	t.delay = lazySyncDelay
	t.timer = time.AfterFunc(time.Hour, func() {
		t.armed.Store(false) // Clear first, so that any later write rearms the timer
		wake()
	})
	t.timer.Stop()
}

// disarmTimer is called before the committer takes the queued writes. A write that found the timer
// armed was queued before this call, so it is part of the commit group.
func (t *lazySyncTimer) disarmTimer() {
	if t.armed.Load() {
		t.timer.Stop()
		t.armed.Store(false)
	}
}

// armTimer is called after a LazySync write was queued. It does not postpone a running timer.
func (t *lazySyncTimer) armTimer() {
	if t.armed.CompareAndSwap(false, true) {
		t.timer.Reset(t.delay)
	}
}
