package throttle

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The limit applies to all callers together. A new rate also applies to callers that are already
// waiting.
func TestRateLimiterAppliesNewRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limiter RateLimiter
		var limit atomic.Int64
		limit.Store(1000)
		rate := func() (int64, error) { return limit.Load(), nil }
		start := time.Now()
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for range 10 {
					if err := limiter.Wait(t.Context(), 100, rate); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took < 3900*time.Millisecond || took > 4500*time.Millisecond {
			t.Errorf("4000 bytes at 1000 a second took %v", took)
		}
		limit.Store(1)
		time.AfterFunc(time.Second, func() { limit.Store(0) })
		start = time.Now()
		if err := limiter.Wait(t.Context(), 1<<20, rate); err != nil || time.Since(start) > 1200*time.Millisecond {
			t.Errorf("Wait returned %v after the start although the limit was lifted: %v", time.Since(start), err)
		}
		if err := limiter.Wait(t.Context(), 1<<40, rate); err != nil || limiter.released != limiter.queued {
			t.Errorf("%v bytes are queued without a limit: %v", limiter.queued-limiter.released, err)
		}
	})
}

// Wait returns when the rate function fails or the context ends.
func TestRateLimiterStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limiter RateLimiter
		stop := errors.New("stop")
		start := time.Now()
		if err := limiter.Wait(t.Context(), 1, func() (int64, error) { return 0, stop }); !errors.Is(err, stop) {
			t.Errorf("got error %v from a rate function that fails at once", err)
		}
		err := limiter.Wait(t.Context(), 1<<20, func() (int64, error) {
			if time.Since(start) > time.Second {
				return 0, stop
			}
			return 1, nil
		})
		if !errors.Is(err, stop) || time.Since(start) > 1200*time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(start))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := limiter.Wait(ctx, 1<<20, func() (int64, error) { return 1, nil }); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		limiter.Refund(2 << 20) // both calls
		start = time.Now()
		if err := limiter.Wait(t.Context(), 3, func() (int64, error) { return 1, nil }); err != nil || time.Since(start) > 4*time.Second {
			t.Errorf("the next caller waited %v: %v", time.Since(start), err)
		}
	})
}

func TestRateLimiterReleasesCallersOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limiter RateLimiter
		const senders, size, limit = 16, 256 << 10, 1 << 20
		start, sent := time.Now(), make(chan time.Duration, senders)
		for range senders {
			go func() {
				if err := limiter.Wait(t.Context(), size, func() (int64, error) { return limit, nil }); err != nil {
					t.Error(err)
				}
				sent <- time.Since(start)
			}()
		}
		for i := range senders {
			due := time.Duration(i+1) * time.Second * size / limit
			if at := <-sent; at < due || at > due+ratePollInterval {
				t.Errorf("caller %d proceeded after %v, want %v", i+1, at, due)
			}
		}
	})
}
