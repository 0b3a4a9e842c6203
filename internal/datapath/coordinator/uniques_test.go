package coordinator_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// A CAS unique that a client chose must not be treated as one that never repeats.
func TestIsGeneratedCAS(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for unique, want := range map[kv.Ballot]bool{
		0: false, 5: false, 1 << 20: false, 1_700_000_000: false, kv.MakeBallot(kv.Stride-1, 1): false,
		kv.MakeBallot(kv.Stride, 1): true, kv.MakeBallot(1<<40, 1): true, kv.MakeBallot(1<<40, 2): false,
	} {
		if coordinator.IsGeneratedCAS(&top.View, uint64(unique)) != want {
			t.Errorf("%d: %v", unique, !want)
		}
	}
}
