package recovery

import (
	"testing"

	"unkai"
	"unkai/internal/core/disaster"
	"unkai/internal/core/topology"
)

func TestEmptySurvivorNeedsSpaceForItsBuckets(t *testing.T) {
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top.Nodes = append(top.Nodes, topology.Node{ID: 2, Seat: 2, Incarnation: 1, State: topology.Attached, Weight: 1})
	top.MaxSeat = 2
	for b := range top.Buckets / 2 {
		top.ReplicaSets[b].Replicas = []unkai.Seat{1, 2}
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	for free, isEnough := range map[int64]bool{799: false, 800: true} {
		s := survey{top: &top, reports: map[unkai.NodeID]*report{
			1: {Space: &Space{Data: 1600}},
			2: {Space: &Space{Free: free}, Preview: disaster.Inventory{Condition: disaster.Empty}},
		}}
		if err := s.checkSpace(); (err == nil) != isEnough {
			t.Errorf("with %d free bytes: %v", free, err)
		}
	}
}
