package coordinator_test

import (
	"testing"
	"time"

	"unkai"
	"unkai/internal/test/testenv"
)

func TestHotPathDoesNotAllocate(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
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
