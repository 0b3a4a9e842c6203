package redis

import (
	"sync/atomic"
	"time"

	"unkai/internal/core/rediscmd"
)

// maxClockLead is how many microseconds a microClock may be ahead before it steps back.
// One second hides small corrections of the system clock. Hiding a large one would nearly stop the time.
const maxClockLead = 1_000_000

// microClock adds microseconds to the cluster time, for TIME. Its results increase, because
// sliding-window limiters use them as members of a sorted set and would not count a repeated one.
type microClock struct{ last atomic.Int64 }

// read returns Unix microseconds, given the cluster time in Unix milliseconds.
func (c *microClock) read(now int64) int64 {
	for {
		// The local clock's digits make it unlikely that two processes return the same time.
		next := now*1000 + time.Now().UnixMicro()%1000
		last := c.last.Load()
		if next <= last && last-next < maxClockLead {
			next = last + 1
		}
		if c.last.CompareAndSwap(last, next) {
			return next
		}
	}
}

func (s *Server) readMicros() int64 { return s.queues.scripts.clock.read(s.frontConfig.Now()) }

func (s *Server) readTime() rediscmd.Time {
	return rediscmd.Time{Now: s.frontConfig.Now(), TTLLead: s.frontConfig.TTLLead()}
}
