package controller

import "time"

// cooldown lets something be done so rarely that it takes a fifth of the time at most. The
// zero value is ready.
type cooldown struct{ next time.Time }

// over reports whether it may be done now.
func (s *cooldown) over() bool { return !time.Now().Before(s.next) }

// start notes that it was done, and when that began.
func (s *cooldown) start(began time.Time) {
	now := time.Now()
	s.next = now.Add(4 * now.Sub(began))
}
