package replica

import (
	"sync"
	"testing"
)

// Bulk installs end on the store's goroutines. The race detector checks that they lock the tree.
func TestConcurrentBulkInstallsEnd(t *testing.T) {
	const installs = 4
	bucket := tree{activeBulks: installs}
	var group sync.WaitGroup
	for range installs {
		group.Go(func() { bucket.endBulk(nil, nil) })
	}
	if group.Wait(); bucket.activeBulks != 0 {
		t.Errorf("%d installs remain", bucket.activeBulks)
	}
}
