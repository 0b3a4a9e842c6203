package pebblefs

import (
	"slices"
	"sync/atomic"
	"testing"
)

func TestEachChunkIsPrefetchedOnce(t *testing.T) {
	w := tableWarmup{enabled: new(atomic.Bool)}
	if _, ok := w.claimChunk(0); ok {
		t.Error("a chunk is prefetched while the warmup is disabled")
	}
	w.enabled.Store(true)
	var got []int64
	for _, off := range []int64{5, 0, 70*warmupChunkSize + 9, warmupChunkSize - 1, 70 * warmupChunkSize, maxWarmupChunks * warmupChunkSize} {
		if start, ok := w.claimChunk(off); ok {
			got = append(got, start)
		}
	}
	if want := []int64{0, 70 * warmupChunkSize}; !slices.Equal(got, want) {
		t.Errorf("prefetched the chunks at %v, want %v", got, want)
	}
}
