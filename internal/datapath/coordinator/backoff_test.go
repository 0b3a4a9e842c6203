package coordinator_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Each prepare takes longer than the backoff of a local network, as it does with slow disks.
func TestSlowCoordinatorsStopOutbiddingEachOther(t *testing.T) {
	const runs = 40
	var failures atomic.Int64
	for seed := range uint64(runs) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0)
			c.noTimeouts = true
			c.syncDelay = 100 * time.Millisecond
			var clients sync.WaitGroup
			for _, node := range c.Nodes[:2] {
				clients.Go(func() {
					if runOps(node.Coordinator, incr("n"))[0].Err != nil {
						failures.Add(1)
					}
				})
				time.Sleep(50 * time.Millisecond)
			}
			clients.Wait()
			time.Sleep(time.Minute) // Abandoned rounds end
		})
	}
	if n := failures.Load(); n > runs/4 {
		t.Errorf("%d of %d increments failed", n, 2*runs)
	}
}
