package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"unkai/internal/test/nodetest"

	"unkai"
)

func TestRepairedBucketIsVerifiedInSamePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		for i := range 200 {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "before"))
		}
		c.Nodes[2].Unreachable.Store(true)
		for i := range 200 {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "after"))
		}
		c.Nodes[2].Unreachable.Store(false)
		c.RebuildTrees(t)
		if c.DifferingBuckets() != 16 {
			t.Fatalf("only %d buckets differ", c.DifferingBuckets())
		}
		c.runPass(t)
		for b := range unkai.Bucket(16) {
			leader := c.Nodes[c.Topology.Load().Route(b).Members[0]-1]
			if leader.Verified(b) == 0 {
				t.Errorf("bucket %d is not verified", b)
			}
		}
		for _, n := range c.Nodes {
			if s := n.Stats(); s.Unreconciled != 0 || s.Differed == 0 {
				t.Errorf("node %v: %+v", n.ID, s)
			}
		}
	})
}
