package recovery

import (
	"testing"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestEmptySurvivorNeedsSpaceForItsBuckets(t *testing.T) {
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top.Nodes = append(top.Nodes, topology.Node{ID: 2, Seat: 2, Incarnation: 1, State: topology.Attached, Weight: 1})
	top.MaxSeat = 2
	for b := range top.Buckets / 2 {
		top.ReplicaSets[b].Replicas = []kv.Seat{1, 2}
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	for free, isEnough := range map[int64]bool{799: false, 800: true} {
		s := survey{top: &top, reports: map[kv.NodeID]*report{
			1: {Space: &Space{Data: 1600}},
			2: {Space: &Space{Free: free}, Preview: disaster.Inventory{Condition: disaster.Empty}},
		}}
		if err := s.checkSpace(); (err == nil) != isEnough {
			t.Errorf("with %d free bytes: %v", free, err)
		}
	}
}

// A recovery is rejected only for a lack of space that is known.
func TestCheckSpace(t *testing.T) {
	empty := disaster.Inventory{Condition: disaster.Empty}
	full := &report{Space: &Space{Data: 1600}}
	for name, c := range map[string]struct {
		reports map[kv.NodeID]*report
		wantErr string
	}{
		"unknown space":     {reports: map[kv.NodeID]*report{1: full, 2: {Preview: empty}}},
		"unknown data":      {reports: map[kv.NodeID]*report{1: {}, 2: {Preview: empty, Space: &Space{}}}},
		"intact full disks": {reports: map[kv.NodeID]*report{1: full, 2: full}},
		"only empty stores": {reports: map[kv.NodeID]*report{
			1: {Preview: empty, Space: full.Space}, 2: {Preview: empty, Space: full.Space},
		}},
		"partly refilled": {reports: map[kv.NodeID]*report{
			1: full, 2: {Preview: empty, Space: &Space{}, Request: requestOf(1, 1, 2)},
		}},
		"empty":   {map[kv.NodeID]*report{1: full, 3: {Preview: empty, Space: &Space{}}}, "to receive its buckets"},
		"damaged": {map[kv.NodeID]*report{3: {Space: &Space{CopyShortfall: 1}}}, "to copy its damaged store"},
	} {
		s := survey{top: newTopology(t), reports: c.reports}
		t.Run(name, func(t *testing.T) { checkError(t, s.checkSpace(), c.wantErr) })
	}
}

// A node reports a lack of space for a copy only if its store needs one. An unreadable block needs a copy, and a
// corrupt record does not.
func TestShortfallIsReportedOnlyIfStoreNeedsCopy(t *testing.T) {
	for name, c := range map[string]struct {
		needsCopy bool
		corrupt   []string // Nil if the store is closed
		want      int64
	}{
		"closed":           {},
		"needs a salvage":  {needsCopy: true, want: 1000},
		"corrupt record":   {corrupt: []string{"key"}},
		"unreadable block": {corrupt: []string{"key", ""}, want: 1000},
	} {
		n := newNode(t, 1, nil, state{})
		status := StoreStatus{NeedsCopy: c.needsCopy, Corrupt: topology.NewBucketSet([]kv.Bucket{0, 1})}
		if c.corrupt != nil {
			engine := newDamagedStore(t, c.corrupt...)
			engine.scanErr = errInjected
			n.Records.Serve(engine, numBuckets, 0)
		}
		if space := n.measureSpace(status); space != nil {
			t.Errorf("%s: the unknown space is reported as %+v", name, space)
		}
		n.space.Store(&Space{CopyShortfall: 1000})
		if got := n.measureSpace(status).CopyShortfall; got != c.want {
			t.Errorf("%s: the shortfall is %d, want %d", name, got, c.want)
		}
	}
}
