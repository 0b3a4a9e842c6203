package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/nodetest"
)

// While nothing changes, nodes hardly ask each other; and what one of them has missed is found at
// once all the same, whether it is the one that compares the bucket or another.
func TestWhoIsEqualIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 64)
		for i := range 1000 {
			nodetest.RunOps(c.Nodes[0].Coordinator, set(fmt.Sprint("key", i), "v"))
		}
		stop := c.run(t)
		defer stop()
		time.Sleep(10 * time.Second)
		if c.DifferingBuckets() != 0 {
			t.Fatal("they are not equal")
		}
		before := c.Requests.Load()
		time.Sleep(5 * time.Minute)
		// Each of three asks two others twice a minute.
		if asked := c.Requests.Load() - before; asked > 3*2*2*5+6 || asked < 3*2*2*5-6 {
			t.Errorf("they have asked each other %d times in five minutes", asked)
		}
		for i := range c.Topology.Load().Buckets {
			if ago := time.Now().UnixMilli() - c.leader(unkai.Bucket(i)).Verified(unkai.Bucket(i)); ago > 31_000 {
				t.Errorf("bucket %d was found equal %d ms ago", i, ago)
			}
		}
		for missed := range 3 {
			key := fmt.Sprint("missed by ", missed)
			for i, n := range c.Nodes {
				if i != missed {
					c.Accept(t, n, key, "new", unkai.MakeBallot(1<<40, 1))
				}
			}
			if c.DifferingBuckets() != 1 {
				t.Fatalf("%d buckets differ", c.DifferingBuckets())
			}
			time.Sleep(4 * time.Second)
			if c.DifferingBuckets() != 0 {
				t.Errorf("what node %d has missed was not found", missed+1)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// leader is the node that compares a bucket while all are there.
func (c *cluster) leader(b unkai.Bucket) *nodetest.Node {
	return c.Nodes[c.Topology.Load().Route(b).Members[0]-1]
}

// A bucket with one replica is equal by itself: to forget deletes rests on hearing so.
func TestWhoIsAloneIsEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 16)
		c.RebuildTrees(t)
		for range 3 {
			c.pass(t)
			for b := range c.Topology.Load().Buckets {
				if ago := time.Now().UnixMilli() - c.Nodes[0].Verified(unkai.Bucket(b)); ago != 0 {
					t.Errorf("bucket %d was found equal %d ms ago", b, ago)
				}
			}
			time.Sleep(time.Second)
		}
	})
}
