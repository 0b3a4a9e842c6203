package redis

import (
	"strconv"
	"strings"
	"testing"

	"unkai/internal/core/resp"
)

func TestTrackerBoundsItsMemory(t *testing.T) {
	tracker := &Tracker{names: map[string]struct{}{}}
	long := strings.Repeat("k", 1<<20)
	for i := range 2 * maxTrackedBytes / len(long) {
		tracker.addNames([]resp.Value{resp.Bulk([]byte(long + strconv.Itoa(i)))})
		if len(tracker.names)*len(long) > maxTrackedBytes {
			t.Fatalf("it holds %d names", len(tracker.names))
		}
	}
	if !tracker.isIncomplete {
		t.Error("it has dropped names without reporting it")
	}
}
