//go:build !race

package coordinator_test

import (
	"testing"
	"time"

	"unkai"
)

// This test is excluded from race builds, in which sync.Pool drops items at random.
func TestHotPathDoesNotAllocate(t *testing.T) {
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "value"))
	b := unkai.Batch{Ops: []unkai.Op{get("k"), get("absent"), get("k")}}
	if n := testing.AllocsPerRun(100, func() {
		b.Results, b.Values = b.Results[:0], b.Values[:0]
		h.Do(&b)
	}); n != 0 {
		t.Errorf("three gets: %v allocations", n)
	}
}
