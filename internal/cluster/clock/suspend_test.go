package clock

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

func TestSuspensionIsNotAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slept int64
		system := func() int64 { return time.Now().UnixMilli() + slept }
		c := New(system, slog.New(slog.DiscardHandler))
		c.suspension, c.suspendedAtStart = func() (int64, int64) { return slept, slept }, 0
		c.SetMembers(1, []kv.NodeID{1})
		slept = time.Hour.Milliseconds()
		c.Update()
		if s := c.Status(); s.Time != system() || s.Problem != "" {
			t.Errorf("the system time is %d, the status %+v", system(), s)
		}
	})
}
