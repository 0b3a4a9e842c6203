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

// What several send together stays below the throttle, and a new one counts at
// once, also for who waits already.
func TestRateLimiterAppliesNewRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p RateLimiter
		var limit atomic.Int64
		limit.Store(1000)
		rate := func() (int64, error) { return limit.Load(), nil }
		began := time.Now()
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				for range 10 {
					if err := p.Wait(t.Context(), 100, rate); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if took := time.Since(began); took < 3900*time.Millisecond || took > 4500*time.Millisecond {
			t.Errorf("4000 bytes at 1000 a second took %v", took)
		}
		limit.Store(1)
		time.AfterFunc(time.Second, func() { limit.Store(0) })
		began = time.Now()
		if err := p.Wait(t.Context(), 1<<20, rate); err != nil || time.Since(began) > 1200*time.Millisecond {
			t.Errorf("a throttle that is lifted was heard after %v: %v", time.Since(began), err)
		}
		if err := p.Wait(t.Context(), 1<<40, rate); err != nil || p.released != p.queued {
			t.Errorf("without a throttle something is owed: %v, %v", p.queued-p.released, err)
		}
	})
}

// Who waits ends when it is to stop.
func TestRateLimiterStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p RateLimiter
		stop := errors.New("stop")
		began := time.Now()
		err := p.Wait(t.Context(), 1<<20, func() (int64, error) {
			if time.Since(began) > time.Second {
				return 0, stop
			}
			return 1, nil
		})
		if !errors.Is(err, stop) || time.Since(began) > 1200*time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := p.Wait(ctx, 1<<20, func() (int64, error) { return 1, nil }); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		p.Refund(2 << 20) // of both
		began = time.Now()
		if err := p.Wait(t.Context(), 3, func() (int64, error) { return 1, nil }); err != nil || time.Since(began) > 4*time.Second {
			t.Errorf("who comes next waits %v, %v", time.Since(began), err)
		}
	})
}

// Many who set out together go one after the other, and not all at the end.
func TestThrottledGoInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p RateLimiter
		const senders, each, limit = 16, 256 << 10, 1 << 20
		began, sent := time.Now(), make(chan time.Duration, senders)
		for range senders {
			go func() {
				if err := p.Wait(t.Context(), each, func() (int64, error) { return limit, nil }); err != nil {
					t.Error(err)
				}
				sent <- time.Since(began)
			}()
		}
		for i := range senders {
			due := time.Duration(i+1) * time.Second * each / limit
			if at := <-sent; at < due || at > due+ratePollInterval {
				t.Errorf("the %dth was sent after %v, not %v", i+1, at, due)
			}
		}
	})
}
