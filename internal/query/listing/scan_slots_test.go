package listing

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/peer"
)

// Running and waiting scans must leave workers for transfers and repair.
func TestFewScansWaitForSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Lister
		var scans sync.WaitGroup
		var rejected, started atomic.Int64
		l.activeScans.Store(maxScans)
		for range peer.MaxConcurrent - maxScans {
			scans.Go(func() {
				if l.acquireScanSlot() {
					started.Add(1)
				} else {
					rejected.Add(1)
				}
			})
		}
		synctest.Wait()
		freeWorkers := rejected.Load()
		l.activeScans.Store(0)
		scans.Wait()
		if freeWorkers != 12 || started.Load() != maxWaitingScans {
			t.Errorf("%d free workers and %d started scans, want 12 and %d", freeWorkers, started.Load(), maxWaitingScans)
		}
	})
}
