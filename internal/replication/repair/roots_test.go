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

func TestOnBucketEqualRequiresAllReachableReplicas(t *testing.T) {
	for _, tc := range []struct{ isRebuilding, isOtherDown bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 16)
				c.Fill(t, c.Nodes, 200, 1)
				if tc.isRebuilding {
					c.Restart(t, 2)
				}
				c.Nodes[2].DropsBucketRPCs.Store(!tc.isRebuilding)
				c.Nodes[1].Unreachable.Store(tc.isOtherDown)
				leader := c.Nodes[0]
				reported := 0
				leader.OnBucketEqual = func(unkai.Bucket, unkai.Epoch, uint64, bool) { reported++ }
				leader.Pass(t.Context())
				if reported != 0 {
					t.Fatalf("%d buckets were reported equal without node 3", reported)
				}

				c.Nodes[2].DropsBucketRPCs.Store(false)
				c.RebuildTrees(t)
				leader.Pass(t.Context())
				if reported == 0 {
					t.Error("no bucket was reported equal after node 3 recovered")
				}
			})
		})
	}
}
