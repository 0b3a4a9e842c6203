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
			go a.NewConsumer(Client, t.Context().Done()).Acquire(100, time.Hour)
		}
		synctest.Wait()
		start := time.Now()
		if !a.NewConsumer(Client, nil).Acquire(30, time.Second) || time.Since(start) > 0 {
			t.Error("a request that fits has waited")
		}
		if !a.NewConsumer(Forwarded, nil).Acquire(500, time.Second) || time.Since(start) > 0 {
			t.Error("forwarded work has waited for clients, which may be waiting for its sender")
		}
		if a.NewConsumer(Client, nil).Acquire(100, time.Second) || a.LongestWait() != time.Second {
			t.Errorf("%d bytes are in use, and the longest wait is %v", a.Used(), a.LongestWait())
		}
	})
}

func TestConsumerCannotExceedAccount(t *testing.T) {
	c := New(1000).NewConsumer(Client, nil)
	if !c.Acquire(1000, time.Hour) || c.Acquire(1, time.Hour) || c.TryOverdraw(1) || !c.Acquire(0, 0) {
		t.Errorf("it holds %d bytes", c.Balance())
	}
}

// Consumers that wait for more while they hold some all finish, within one overdraft.
func TestGrowingConsumersDoNotDeadlock(t *testing.T) {
	const size, maxStep, steps = 1000, 100, 6
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			a := New(size)
			var wg sync.WaitGroup
			for i := range uint64(50) {
				wg.Go(func() {
					c, rng := a.NewConsumer(Client, nil), rand.New(rand.NewPCG(seed, i))
					for range steps {
						if !c.Acquire(1+rng.IntN(maxStep), 20*time.Millisecond) || a.Used() > size+steps*maxStep {
							t.Errorf("seed %d: it holds %d of %d bytes", seed, c.Balance(), a.Used())
						}
						time.Sleep(time.Duration(rng.Int64N(int64(time.Millisecond))))
					}
					c.Add(-int(c.Balance()))
				})
			}
			if wg.Wait(); a.Used() != 0 || a.isShort.Load() {
				t.Errorf("seed %d: %d bytes remain", seed, a.Used())
			}
		})
	}
}
