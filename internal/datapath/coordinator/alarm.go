package coordinator

import (
	"sync/atomic"
	"time"
)

// alarm calls rouse for who waits. To set a timer can take a system call, which interrupts who waits
// for the network; and what waits next mostly waits for longer. So an alarm that is set goes off, and
// is set again only if it has, or would go off too late.
type alarm struct {
	rouse func()
	timer *time.Timer
	at    atomic.Int64 // when it goes off, by Uptime; 0: it has
}

// set sees to it that rouse is called within so long, and perhaps before. One goroutine at a time
// may call it.
func (a *alarm) set(within time.Duration) {
	at := int64(Uptime() + within)
	if set := a.at.Load(); set != 0 && set <= at {
		return
	}
	a.at.Store(at)
	if a.timer != nil {
		a.timer.Reset(within)
		return
	}
	a.timer = time.AfterFunc(within, func() {
		a.at.Store(0)
		a.rouse()
	})
}
