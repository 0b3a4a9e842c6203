package controller

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCooldownLimitsTimeSpent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c cooldown
		start, spent := time.Now(), time.Duration(0)
		for time.Since(start) < time.Minute {
			if c.isOver() {
				at := time.Now()
				time.Sleep(time.Second)
				c.recordAttempt(at)
				spent += time.Since(at)
			}
			time.Sleep(pollInterval)
		}
		if spent > time.Minute/5+time.Second || spent < 10*time.Second {
			t.Errorf("%v of a minute", spent)
		}
		if c.recordAttempt(time.Now()); !c.isOver() {
			t.Error("an instant run caused a cooldown")
		}
	})
}
