package coordinator

import (
	"sync/atomic"
	"time"
)

// alarm calls onFire after a delay. Setting a timer can cost a system call that interrupts the
// network poller, and the next deadline is usually later than the current one. So an alarm is never
// stopped, and is reset only if it has fired or would fire too late.
//
// onFire may therefore run early, or after its owner has stopped waiting. A worker uses an alarm to wake up
// for its batch's deadlines, and checks the time itself.
type alarm struct {
	onFire  func()
	timer   *time.Timer
	firesAt atomic.Int64 // Uptime at which the timer fires; 0 if it has fired
}

// scheduleWithin ensures that onFire is called after maxDelay or earlier. It is not safe for
// concurrent use.
func (a *alarm) scheduleWithin(maxDelay time.Duration) {
	at := int64(Uptime() + maxDelay)
	if current := a.firesAt.Load(); current != 0 && current <= at {
		return
	}
	a.firesAt.Store(at)
	if a.timer != nil {
		a.timer.Reset(maxDelay)
		return
	}
	a.timer = time.AfterFunc(maxDelay, func() {
		a.firesAt.Store(0)
		a.onFire()
	})
}
