package replica

import (
	"runtime"
	"sync"
	"testing"
)

// Bulk installs end on the store's goroutines. The race detector checks that they lock the tree.
func TestConcurrentBulkInstallsEnd(t *testing.T) {
	const goroutines, installs = 4, 100
	bucket := tree{activeBulks: goroutines * installs}
	var group sync.WaitGroup
	for range goroutines {
		group.Go(func() {
			for range installs {
				bucket.endBulk(nil, nil)
				runtime.Gosched()
			}
		})
	}
	if group.Wait(); bucket.activeBulks != 0 {
		t.Errorf("%d installs remain", bucket.activeBulks)
	}
}
