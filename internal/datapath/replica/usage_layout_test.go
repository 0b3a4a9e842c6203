package replica

import (
	"testing"
)

// A migration changes whether a node is a replica of a bucket, but keeps the layout.
func TestUsageCoversBucketOnlyWhileNodeIsReplica(t *testing.T) {
	var layout usageLayout
	var bucket tree
	bucket.usage.layout, bucket.usage.counted = &layout, true
	for _, isReplica := range []bool{true, true, false, false, true} {
		bucket.setUsageLayout(&layout, true, isReplica, false)
		if covered := layout.covered.Load(); covered != map[bool]int64{true: 1}[isReplica] {
			t.Errorf("replica: %t: the layout covers %d buckets", isReplica, covered)
		}
	}
}
