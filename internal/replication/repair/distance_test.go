package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

const farRoundTrip = 250 * time.Millisecond

// checkCatchUp runs repair over distant links and checks how long the replicas take to be equal.
func (c *cluster) checkCatchUp(t *testing.T, maxRoundTrips int) {
	t.Helper()
	c.RoundTrip = func(_, _ kv.NodeID) time.Duration { return farRoundTrip }
	start := time.Now()
	defer c.startRepairers(t)()
	for c.DifferingBuckets() > 0 && time.Since(start) < time.Minute {
		time.Sleep(farRoundTrip)
	}
	if n := int(time.Since(start) / farRoundTrip); n > maxRoundTrips {
		t.Errorf("catching up took %d round trips, want at most %d", n, maxRoundTrips)
	}
}

func TestDistantNodeCatchesUpOnSmallBuckets(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 512)
		c.Fill(t, c.Nodes[:2], 2000, 10)
		c.checkCatchUp(t, 30)
	})
}

// The eight messages with the records of one bucket share their round trips.
func TestDistantNodeCatchesUpOnLargeBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.Fill(t, c.Nodes, 10, 10)
		for i, stored := 0, 0; stored < 4000; i++ {
			if key := fmt.Sprint("missed", i); c.NewCall(key).Bucket == 0 {
				c.Accept(t, c.Nodes[0], key, "v", kv.MakeBallot(1, 1))
				c.Accept(t, c.Nodes[1], key, "v", kv.MakeBallot(1, 1))
				stored++
			}
		}
		c.checkCatchUp(t, 10)
	})
}

// While clients write, a node with many peers sends about as few repair requests as a node with
// two. It still repairs a node that returns within seconds.
func TestRequestsDoNotGrowWithPeers(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		const nodes, seconds = 13, 60
		c := newCluster(t, nodes, 64)
		write := func(value int) {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp("key", fmt.Sprint(value)))
		}
		defer c.startRepairers(t)()
		time.Sleep(10 * time.Second)
		before := c.Requests.Load()
		for i := range seconds {
			write(i)
			time.Sleep(time.Second)
		}
		if rate := float64(c.Requests.Load()-before) / nodes / seconds; rate > 2.5 {
			t.Errorf("each node sends %.1f requests per second, want 2", rate)
		}
		for i := range 3 { // at different points between two passes
			c.Nodes[1].Unreachable.Store(true)
			write(-1 - i)
			time.Sleep(time.Duration(8+2*i) * time.Second)
			c.Nodes[1].Unreachable.Store(false)
			time.Sleep(2 * time.Second)
			if c.DifferingBuckets() != 0 {
				t.Errorf("outage %d: the node has not caught up 2 s after its return", i)
			}
		}
	})
}
