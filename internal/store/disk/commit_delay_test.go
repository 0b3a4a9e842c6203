package disk

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// measureSyncsPerWrite models a committer in virtual time. Each client pauses before each write. It
// returns the mean latency of a write as a multiple of the fsync's.
func measureSyncsPerWrite(clients int, fsync time.Duration, pause func(*rand.Rand) time.Duration) float64 {
	const writesPerClient = 200
	type write struct {
		start time.Time
		done  chan struct{}
	}
	delay, queue := newCommitDelay(), make(chan write, clients)
	var running sync.WaitGroup
	defer running.Wait()
	for client := range clients {
		running.Go(func() {
			rng, done := rand.New(rand.NewPCG(1, uint64(client))), make(chan struct{})
			for range writesPerClient {
				time.Sleep(pause(rng))
				queue <- write{time.Now(), done}
				delay.onWrite()
				<-done
			}
		})
	}
	var total time.Duration
	for left := clients * writesPerClient; left > 0; {
		group := []write{<-queue}
		synctest.Wait()
		delay.awaitWriters()
		for len(queue) > 0 {
			group = append(group, <-queue)
		}
		start := time.Now()
		time.Sleep(fsync)
		delay.onCommit(int64(len(group)), start)
		for _, w := range group {
			total += time.Since(w.start)
			w.done <- struct{}{}
			left--
		}
	}
	return float64(total) / float64(fsync) / float64(clients*writesPerClient)
}

func TestCommitDelayKeepsLatencyLow(t *testing.T) {
	const fsync = 3 * time.Millisecond
	for _, c := range []struct {
		name     string
		clients  int
		fsync    time.Duration
		maxPause time.Duration
		want     float64
	}{
		{"one writer", 1, fsync, time.Millisecond, 1},
		{"8 busy writers", 8, fsync, time.Millisecond, 1.4},
		{"64 busy writers", 64, fsync, time.Millisecond, 1.4},
		// Without any delay, these wait for half of the running fsync and for their own.
		{"frequent independent writes", 200, fsync, 100 * time.Millisecond, 1.65},
		{"rare independent writes", 40, fsync, 100 * time.Millisecond, 1.65},
		{"very slow disk", 40, time.Second, 20 * time.Second, 1.65},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := measureSyncsPerWrite(c.clients, c.fsync, func(rng *rand.Rand) time.Duration {
				return time.Duration(rng.Int64N(int64(c.maxPause)))
			})
			if got > c.want {
				t.Errorf("%s: a write takes as long as %.2f fsyncs, want at most %.2f", c.name, got, c.want)
			}
		})
	}
}
