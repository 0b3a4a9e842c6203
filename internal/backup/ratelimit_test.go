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

func TestOnlyALimitSlowsOrShortensReads(t *testing.T) {
	const size = 65 << 10
	for _, test := range []struct {
		limiter *RateLimiter
		bytes   int
		took    time.Duration
	}{
		{nil, size, 0},
		{&RateLimiter{}, 64 << 10, 0},
		{&RateLimiter{Rate: -1}, 64 << 10, 0},
		{&RateLimiter{Rate: 10 << 10}, 64 << 10, 6300 * time.Millisecond}, // The first 100 ms are free
	} {
		synctest.Test(t, func(t *testing.T) {
			data, start := make([]byte, size), time.Now()
			reader := &throttledReader{r: bytes.NewReader(data), limiter: test.limiter, idle: time.NewTimer(time.Hour)}
			n, err := reader.Read(data)
			if small, _ := reader.Read(data[:0]); small != 0 {
				t.Errorf("%+v: read %d bytes into an empty buffer", test, small)
			}
			if took := time.Since(start).Round(time.Millisecond); n != test.bytes || err != nil || took != test.took {
				t.Errorf("%+v: read %d bytes in %v (%v)", test, n, took, err)
			}
		})
	}
}
