package wait

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWorkersAreReusedUntilTheyRetire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var created, finished atomic.Int32
		w := NewWorkers(func() func(time.Duration) {
			created.Add(1)
			return func(d time.Duration) {
				time.Sleep(d)
				finished.Add(1)
			}
		})
		runJobs := func(n int, wantCreated int32) {
			t.Helper()
			finished.Store(0)
			for range n {
				w.Start(time.Second)
			}
			synctest.Sleep(time.Second)
			if int(finished.Load()) != n || created.Load() != wantCreated {
				t.Errorf("%d workers finished %d jobs, want %d and %d", created.Load(), finished.Load(), wantCreated, n)
			}
		}
		runJobs(3, 3)
		runJobs(2, 3)
		runJobs(4, 4)
		time.Sleep(maxWorkerIdleTime)
		runJobs(2, 6)

		w.Start(time.Minute)
		w.Close() // The bubble fails the test if a worker remains
		if finished.Load() != 3 {
			t.Error("Close did not wait for a running job")
		}
	})
}
