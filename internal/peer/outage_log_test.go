package peer

import (
	"testing"
	"time"
)

func TestOutageLogSummarizesFlapping(t *testing.T) {
	var l outageLog
	t0 := time.Now()
	at := func(s float64) time.Time { return t0.Add(time.Duration(s * float64(time.Second))) }
	down := func(s float64, reason string, want bool) {
		t.Helper()
		if got := l.recordDown(at(s), reason); got != want {
			t.Errorf("down at %v: got shouldLog %v", s, got)
		}
	}
	up := func(s, downtime float64, want bool) {
		t.Helper()
		if d, got := l.recordUp(at(s)); got != want || d != at(downtime).Sub(t0) {
			t.Errorf("up at %v: got shouldLog %v, downtime %v", s, got, d)
		}
	}
	summary := func(s float64, count int, total float64) {
		t.Helper()
		if n, d := l.takeSummary(at(s)); n != count || d != at(total).Sub(t0) {
			t.Errorf("summary at %v: got %d outages, %v", s, n, d)
		}
	}
	up(0, 0, true) // First connection
	down(10, "away", true)
	down(11, "away", false)
	down(12, "it is another", true) // A new reason needs the operator's attention
	up(20, 10, true)
	for s := 21.0; s < 25; s++ { // Flapping
		down(s, "away", false)
		up(s+0.5, 0.5, false)
	}
	summary(30, 0, 0)
	down(40, "away", false)
	down(44, "away", false)
	down(45, "away", true) // The outage is no longer brief
	up(50, 10, true)
	summary(104, 0, 0)
	down(105, "away", false) // A summary is due
	up(105.5, 0.5, false)
	summary(106, 5, 2.5)
	summary(300, 0, 0)
	down(301, "away", true)
	up(302, 1, true)
}

func TestGracefulRestartsAreNotFlapping(t *testing.T) {
	var l outageLog
	now := time.Now()
	for range 3 {
		if l.recordShutdown(now, "away"); l.recordDown(now, "away") {
			t.Error("a failed dial after a shutdown is logged")
		}
		l.recordUp(now)
	}
	if count, _ := l.takeSummary(now.Add(time.Hour)); count != 0 {
		t.Errorf("the summary has %d outages", count)
	}
}
