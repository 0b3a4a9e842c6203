package command

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestDuplicateSignalsCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := make(chan os.Signal, 2)
		out := make(chan os.Signal, 4)
		released := make(chan struct{})
		done := make(chan struct{}, 1)
		go func() {
			forwardDistinctSignals(in, out, released)
			done <- struct{}{}
		}()
		for i, step := range []struct {
			delay  time.Duration
			signal os.Signal
			total  int
		}{
			{0, syscall.SIGTERM, 1},
			{0, syscall.SIGTERM, 1},
			{DuplicateSignalWindow / 2, syscall.SIGINT, 1},
			{DuplicateSignalWindow, syscall.SIGTERM, 2},
		} {
			time.Sleep(step.delay)
			in <- step.signal
			synctest.Wait()
			if len(out) != step.total {
				t.Errorf("step %d: %d signals were forwarded, want %d", i, len(out), step.total)
			}
		}
		close(released)
		synctest.Wait()
		if len(done) > 0 {
			t.Error("the handler was removed while a duplicate could still arrive")
		}
		<-done
	})
}
