package topology

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// planReplacement plans to replace node 3 with node 5. Each bucket holds 100 bytes.
func planReplacement(t *testing.T, top *Topology, dead ...kv.NodeID) Plan {
	t.Helper()
	top.Nodes[4].State = Recognised
	var loads []NodeLoad
	for i, count := range top.BucketCounts() {
		id := top.Nodes[i].ID
		loads = append(loads, NodeLoad{Node: id, Alive: !slices.Contains(dead, id), Bytes: 100 * int64(count.Current)})
	}
	p, err := top.Plan(Change{Kind: KindReplace, Nodes: nodeList{3, 5}}, loads)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// The first live replica sends a bucket. Under a throttle, the busiest sender determines the duration.
func TestPlanListsTransfersBySender(t *testing.T) {
	from := func(id kv.NodeID, buckets int) Transfer {
		return Transfer{From: id, To: 5, Size: MigrationSize{buckets, buckets, 100 * int64(buckets)}}
	}
	for _, test := range []struct {
		dead       nodeList
		want       []Transfer
		wantMillis int64
	}{
		{nil, []Transfer{from(1, 4), from(2, 4), from(3, 8)}, 8000},
		{nodeList{3}, []Transfer{from(1, 12), from(2, 4)}, 12000},
	} {
		top := clusterOf(5, "312", "231", "134", "931")
		top.Throttle = 100
		p := planReplacement(t, &top, test.dead...)
		if !slices.Equal(p.Transfers, test.want) || p.ExpectedMillis != test.wantMillis {
			t.Errorf("without %v: got %+v in %d ms", test.dead, p.Transfers, p.ExpectedMillis)
		}
		size := func(kv.Bucket) int64 { return 100 }
		if j := must(t)(top.StartJob(p.Change, size, 1, test.dead...)).Job; j.ExpectedMillis != test.wantMillis {
			t.Errorf("without %v: the job expects %d ms, want %d", test.dead, j.ExpectedMillis, test.wantMillis)
		}
		n := p.Nodes[2]
		if n.ReplicasBefore != 16 || n.BytesBefore != 1600 || n.BytesPeak != 1600 || n.BytesAfter != 0 {
			t.Errorf("without %v: got %+v for the old node", test.dead, n)
		}
	}
}

func TestPlanCountsWaitingAndBlockedBuckets(t *testing.T) {
	for _, test := range []struct {
		set              string
		dead             kv.NodeID
		waiting, blocked int
	}{
		{"123", 3, 0, 0},
		{"123", 5, 16, 16},
		{"139", 3, 16, 0},
		{"13", 3, 16, 0},
		{"129", 2, 0, 0}, // Unavailable, but not migrating
	} {
		top := clusterOf(5, test.set)
		p := planReplacement(t, &top, test.dead)
		if p.WaitingBuckets != test.waiting || p.BlockedBuckets != test.blocked {
			t.Errorf("%+v: got %d waiting and %d blocked buckets", test, p.WaitingBuckets, p.BlockedBuckets)
		}
	}
}

func TestPlanOmitsToleranceOfSingleZone(t *testing.T) {
	top := clusterOf(5, "123")
	top.Nodes[0].Zone = "a"
	if p := planReplacement(t, &top); p.Zones != nil {
		t.Errorf("got %+v", p.Zones)
	}
}

func TestLastTransferRateSkipsUnmeasurableJobs(t *testing.T) {
	measurable := Job{EndedAt: 1000, Migrated: MigrationSize{Bytes: minSampleBytes}}
	for name, last := range map[string]Job{
		"throttled":     {EndedAt: 2000, Migrated: measurable.Migrated, Throttled: true},
		"small":         {EndedAt: 2000, Migrated: MigrationSize{Bytes: minSampleBytes - 1}},
		"always paused": {EndedAt: 2000, Migrated: measurable.Migrated, PausedFor: 2000},
	} {
		jobs := JobTable{JobHistory: []Job{measurable, last}}
		if got := jobs.LastTransferRate(); got != minSampleBytes {
			t.Errorf("%s: got %v bytes per second, want %d", name, got, minSampleBytes)
		}
	}
}

func TestEmptyNodes(t *testing.T) {
	loads := []NodeLoad{{Node: 1, Alive: true}, {Node: 2, Alive: true, NoStore: true}, {Node: 3}}
	if got := EmptyNodes(loads); !slices.Equal(got, nodeList{2}) {
		t.Errorf("got %v, want node 2", got)
	}
}
