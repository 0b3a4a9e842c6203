package coordinator

import (
	"testing"
	"time"
)

// The test uses the real clock, because Uptime is negative in virtual time.
func TestAlarmFiresForEachDeadline(*testing.T) {
	fired := make(chan struct{}, 1)
	a := alarm{onFire: func() { fired <- struct{}{} }}
	a.scheduleWithin(time.Hour)
	for range 2 {
		a.scheduleWithin(0)
		<-fired
	}
}
