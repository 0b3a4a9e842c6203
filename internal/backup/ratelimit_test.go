package backup

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"
)

// A node must not count as idle while the backup waits for its own rate limit.
func TestIdleTimeoutExcludesThrottling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		response := make([]byte, 64<<10) // It takes 64 s at the limit
		timeouts := make(chan time.Time, 2)
		reader := &throttledReader{
			r:       bytes.NewReader(response),
			limiter: &RateLimiter{Rate: 1 << 10},
			idle:    time.AfterFunc(IdleTimeout, func() { timeouts <- time.Now() }),
		}
		if _, err := reader.Read(response); err != nil {
			t.Fatal(err)
		}
		readEnd := time.Now()
		firstTimeout := <-timeouts
		if got := firstTimeout.Sub(readEnd); got != IdleTimeout {
			t.Errorf("the request timed out %v after the read, want %v", got, IdleTimeout)
		}
	})
}
