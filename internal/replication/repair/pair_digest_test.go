package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/test/nodetest"
)

// Idle nodes send few requests, but a missed write is still found quickly, whether the leader or
// another replica missed it.
func TestIdleNodesRarelyCompare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 64)
		for i := range 1000 {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "v"))
		}
		stop := c.startRepairers(t)
		defer stop()
		time.Sleep(10 * time.Second)
		if c.DifferingBuckets() != 0 {
			t.Fatal("replicas differ")
		}
		before := c.Requests.Load()
		time.Sleep(5 * time.Minute)
		// Each of the three nodes calls two peers twice a minute.
		if requests := c.Requests.Load() - before; requests > 3*2*2*5+6 || requests < 3*2*2*5-6 {
			t.Errorf("got %d requests in five minutes, want about 60", requests)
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
				t.Errorf("the write that node %d missed was not repaired", missed+1)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// leader returns the node that compares a bucket while all replicas are up.
func (c *cluster) leader(b unkai.Bucket) *nodetest.Node {
	return c.Nodes[c.Topology.Load().Route(b).Members[0]-1]
}

// A bucket with one replica is verified in every pass, because purging deletes depends on that.
func TestSoleReplicaIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 16)
		c.RebuildTrees(t)
		for range 3 {
			c.runPass(t)
			for b := range c.Topology.Load().Buckets {
				if ago := time.Now().UnixMilli() - c.Nodes[0].Verified(unkai.Bucket(b)); ago != 0 {
					t.Errorf("bucket %d was found equal %d ms ago", b, ago)
				}
			}
			time.Sleep(time.Second)
		}
	})
}
