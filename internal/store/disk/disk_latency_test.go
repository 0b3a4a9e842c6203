package disk

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyConsecutiveSlowCommitsAreSteady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timer commitTimer
		commit := func(latency time.Duration, want bool) {
			t.Helper()
			timer.start(0)
			time.Sleep(latency)
			var sampler sync.WaitGroup // Lets the race detector check the lock
			sampler.Go(func() { timer.isSteadilySlow() })
			timer.finish()
			if sampler.Wait(); timer.isSteadilySlow() != want {
				t.Fatalf("after %d slow commits, got %t", timer.slowCommits, !want)
			}
		}
		for range 2 {
			for i := range minSlowCommits + 1 {
				commit(slowCommit, i+1 >= minSlowCommits)
			}
			commit(slowCommit-1, false)
		}
	})
}
