package coordinator_test

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

func TestHotPathDoesNotAllocate(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "value"))
	b := kv.Batch{Ops: []kv.Op{get("k"), get("absent"), get("k")}}
	if n := testing.AllocsPerRun(100, func() {
		b.Results, b.Values = b.Results[:0], b.Values[:0]
		h.Do(&b)
	}); n != 0 {
		t.Errorf("three gets: %v allocations", n)
	}
}

// The budget does not find the size of the value for an operation without a quota.
func TestRoundWithoutQuotaReusesLargeBuffer(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	const valueLen, runs = 100_000, 100
	h := newSingleNode(time.Minute)
	h.runOps(set("k", strings.Repeat("v", valueLen)))
	getAndTouch := get("k")
	getAndTouch.Retouch = true
	b := kv.Batch{Ops: []kv.Op{getAndTouch}}

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range runs {
		b.Results, b.Values = b.Results[:0], b.Values[:0]
		h.Do(&b)
		if got := len(b.Results[0].Item.Value); got != valueLen {
			t.Fatalf("got %d of %d bytes: %v", got, valueLen, b.Results[0].Err)
		}
	}
	runtime.ReadMemStats(&after)
	if perRun := (after.TotalAlloc - before.TotalAlloc) / runs; perRun > valueLen/2 {
		t.Errorf("a read of %d bytes allocates %d", valueLen, perRun)
	}
}
