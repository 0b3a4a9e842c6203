package controller

import "time"

// cooldown limits an action to a fifth of the elapsed time. The zero value is ready to use. The leader has
// one for each kind of automatic job. It plans a blocked job again on later polls, and a plan examines
// every bucket.
type cooldown struct{ next time.Time }

// isOver reports whether the action may run now.
func (c *cooldown) isOver() bool { return !time.Now().Before(c.next) }

// recordAttempt starts the cooldown after an attempt that began at startedAt and has just ended.
func (c *cooldown) recordAttempt(startedAt time.Time) {
	now := time.Now()
	c.next = now.Add(4 * now.Sub(startedAt))
}
