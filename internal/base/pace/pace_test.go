package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPauseAfter(t *testing.T) {
	for _, c := range []struct {
		pacer  Pacer
		worked time.Duration
		want   time.Duration
	}{
		{Pacer{}, time.Second, 4 * time.Second},
		{Pacer{}, 10 * time.Second, maxPause},
		{Pacer{}, time.Minute, 15 * time.Second},
		{Pacer{IsUrgent: true}, time.Second, time.Second / 4},
		{Pacer{IsUrgent: true}, time.Minute, 15 * time.Second},
		{Pacer{MaxPeriod: 3 * time.Second}, time.Second, 2 * time.Second},
		{Pacer{MaxPeriod: 3 * time.Second}, time.Minute, 0},
	} {
		if got := c.pacer.PauseAfter(c.worked); got != c.want {
			t.Errorf("%+v after %v: got %v, want %v", c.pacer, c.worked, got, c.want)
		}
	}
}

func TestLoopWithMaxPeriodKeepsUp(t *testing.T) {
	const period = 5 * time.Second
	synctest.Test(t, func(t *testing.T) {
		for _, isUrgent := range []bool{false, true} {
			pacer := Pacer{
				IsUrgent:  isUrgent,
				MaxPeriod: period,
			}
			for _, load := range []float64{0.1, 0.5, 0.95} {
				// Each step does the work that arrived since the previous step began.
				backlog := time.Minute
				for range 200 {
					start := time.Now()
					time.Sleep(time.Duration(load * float64(backlog)))
					time.Sleep(pacer.PauseAfter(time.Since(start)))
					backlog = time.Since(start)
				}
				if backlog > period {
					t.Errorf("%+v at load %v: the loop is %v behind", pacer, load, backlog)
				}
			}
		}
	})
}
