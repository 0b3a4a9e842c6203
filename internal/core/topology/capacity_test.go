package topology

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// A node's store grows by its own space amplification, or by that of node 2 if its own is unknown.
func TestSpaceEstimate(t *testing.T) {
	const sample = minSampleBytes
	other := NodeLoad{Node: 2, Alive: true, Bytes: sample, Used: 3 * sample}
	for _, test := range []struct {
		name       string
		load       NodeLoad
		incoming   int64    // The node also loses 10 bytes.
		used       [3]int64 // Before, at the peak and after
		lacksSpace bool
	}{
		{"down", NodeLoad{Full: true}, 20, [3]int64{}, false},
		{"empty", NodeLoad{Alive: true}, 20, [3]int64{0, 60, 30}, false},
		{"full", NodeLoad{Alive: true, Full: true}, 20, [3]int64{0, 60, 30}, true},
		{"small sample", NodeLoad{Alive: true, Bytes: sample - 1, Used: 5}, 20, [3]int64{5, 65, 35}, false},
		{
			"large sample", NodeLoad{Alive: true, Bytes: sample, Used: 2 * sample}, 20,
			[3]int64{2 * sample, 2*sample + 40, 2*sample + 20}, false,
		},
		{"unknown size that fits", NodeLoad{Alive: true, Bytes: sample, Limit: 60}, 20, [3]int64{}, false},
		{"unknown size above the limit", NodeLoad{Alive: true, Bytes: sample, Limit: 59}, 20, [3]int64{}, true},
		{"shrinking", NodeLoad{Alive: true, Used: 5, Limit: 4, Full: true}, 0, [3]int64{5, 5, 0}, false},
		{
			"compressed", NodeLoad{Alive: true, Bytes: 2 * sample, Used: sample, Limit: sample + 19}, 20,
			[3]int64{sample, sample + 10, sample + 5}, true,
		},
	} {
		p := Plan{Nodes: []NodeChange{{
			Node: 1, NewReplicas: int(test.incoming / 20),
			BytesBefore: 100, BytesPeak: 100 + test.incoming, BytesAfter: 90 + test.incoming,
		}}}
		test.load.Node = 1
		p.estimateSpace([]NodeLoad{other, test.load})
		n := p.Nodes[0]
		used := [3]int64{n.UsedBefore, n.UsedPeak, n.UsedAfter}
		if used != test.used || (p.NoSpace != nil) != test.lacksSpace {
			t.Errorf("%s: got the sizes %v and NoSpace %v, want %v", test.name, used, p.NoSpace, test.used)
		}
	}
}

// A node holds at most one replica of each bucket. The other nodes share its excess by weight.
func TestIdealSharesFollowTheWeights(t *testing.T) {
	for weights, want := range map[[4]int][4]float64{
		{1, 1, 1, 1}:    {12, 12, 12, 12},
		{2, 2, 1, 1}:    {16, 16, 8, 8},
		{1, 10, 1, 2}:   {8, 16, 8, 16},
		{1, 10, 100, 3}: {4, 16, 16, 12},
	} {
		top := clusterOf(4, "123")
		for i, w := range weights {
			top.Nodes[i].Weight = w
		}
		for i, count := range top.BucketCounts() {
			if count.Ideal != want[i] {
				t.Errorf("weights %v: node %d should hold %v replicas, want %v", weights, i+1, count.Ideal, want[i])
			}
		}
	}
}

func TestBucketCountsInEachState(t *testing.T) {
	top := clusterOf(4, "129", "123 queued 124", "123 joining 124", "124 leaving 123")
	want := []BucketCount{{16, 0, 0, 12}, {16, 0, 0, 12}, {8, 0, 4, 12}, {4, 8, 0, 12}}
	if got := top.BucketCounts(); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A bucket's size is the average over its replicas that have responded.
func TestEstimateBucketSizes(t *testing.T) {
	top := clusterOf(6, "123", "124", "129", "569")
	size := top.EstimateBucketSizes([]NodeLoad{
		{Node: 3, Alive: true, Bytes: 4 * 400}, {Node: 1, Alive: true, Bytes: 12 * 100}, {Node: 2, Alive: true},
		{Node: 4}, {Node: 5},
	})
	for b, want := range []int64{167, 50, 50, 0} {
		if got := size(kv.Bucket(b)); got != want {
			t.Errorf("bucket %d: got %d bytes, want %d", b, got, want)
		}
	}
}

// A node is uneven if it deviates from its share by more than one replica and by more than 5 %.
func TestUnevenNodes(t *testing.T) {
	for _, test := range []struct {
		replicas int
		ideal    float64
		want     bool
	}{{3, 2, false}, {4, 2, true}, {0, 2, true}, {105, 100, false}, {106, 100, true}} {
		p := Plan{Nodes: []NodeChange{{ReplicasAfter: test.replicas, IdealAfter: test.ideal}}}
		if got := len(p.UnevenNodes()) > 0; got != test.want {
			t.Errorf("%d replicas instead of %v: got %t", test.replicas, test.ideal, got)
		}
	}
}
