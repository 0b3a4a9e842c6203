package account

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestSmallRequestsPassLargeOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(1000)
		for range 30 {
			go a.NewHolder(Client, t.Context().Done()).Acquire(100, time.Hour)
		}
		synctest.Wait()
		start := time.Now()
		if !a.NewHolder(Client, nil).Acquire(30, time.Second) || time.Since(start) > 0 {
			t.Error("a request that fits has waited")
		}
		if !a.NewHolder(Forwarded, nil).Acquire(500, time.Second) || time.Since(start) > 0 {
			t.Error("forwarded work has waited for clients, which may be waiting for its sender")
		}
		if a.NewHolder(Client, nil).Acquire(100, time.Second) || a.LongestWait() != time.Second {
			t.Errorf("%d bytes are in use, and the longest wait is %v", a.Used(), a.LongestWait())
		}
	})
}

func TestHolderCannotExceedAccount(t *testing.T) {
	h := New(1000).NewHolder(Client, nil)
	if !h.Acquire(1000, time.Hour) || h.Acquire(1, time.Hour) || h.TryOverdraw(1) || !h.Acquire(0, 0) {
		t.Errorf("it holds %d bytes", h.Held())
	}
}

// Holders that wait for more while they hold some all finish, within one overdraft.
func TestGrowingHoldersDoNotDeadlock(t *testing.T) {
	const size, maxStep, steps = 1000, 100, 6
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			a := New(size)
			var wg sync.WaitGroup
			for i := range uint64(50) {
				wg.Go(func() {
					h, rng := a.NewHolder(Client, nil), rand.New(rand.NewPCG(seed, i))
					for range steps {
						if !h.Acquire(1+rng.IntN(maxStep), 20*time.Millisecond) || a.Used() > size+steps*maxStep {
							t.Errorf("seed %d: it holds %d of %d bytes", seed, h.Held(), a.Used())
						}
						time.Sleep(time.Duration(rng.Int64N(int64(time.Millisecond))))
					}
					h.Add(-int(h.Held()))
				})
			}
			if wg.Wait(); a.Used() != 0 || a.isShort.Load() {
				t.Errorf("seed %d: %d bytes remain", seed, a.Used())
			}
		})
	}
}
