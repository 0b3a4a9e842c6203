package auth

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOldPasswordCausesFindingsForOneDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(Config{})
		a.recordAccepted("app", byPassword, "old")
		time.Sleep(30 * maxLockout) // A connection stays open
		atFirst := a.WasPassword("app", "old")
		time.Sleep(maxLockout)
		if later := a.WasPassword("app", "old"); !atFirst || later {
			t.Errorf("the password counts at its first rejection: %t; a day later: %t", atFirst, later)
		}
	})
}
