package repair_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/replication/repair"
	"unkai/internal/test/peertest"
	"unkai/internal/test/testenv"
)

// startRepair requests a repair on all reachable nodes.
func (c *cluster) startRepair(t *testing.T, id uint64, buckets []kv.Bucket) {
	t.Helper()
	for _, n := range c.Nodes {
		if !n.Unreachable.Load() {
			if err := n.StartRepair(id, buckets); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// waitForRepair waits until a repair has ended on all nodes. It returns the equal buckets and the
// reports.
func (c *cluster) waitForRepair(t *testing.T, id uint64) (equal topology.BucketSet, reports []repair.Report) {
	t.Helper()
	for range 100 * 60 * 20 {
		reports = reports[:0]
		running := false
		for _, n := range c.Nodes {
			if report, ok := n.Report(id); ok {
				reports, running = append(reports, report), running || report.Running
			}
		}
		if !running {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	for _, report := range reports {
		if report.Running {
			t.Fatalf("repair did not end: %+v", report)
		}
		for b := range kv.Bucket(c.Topology.Load().Buckets) {
			if report.Equal.Has(b) {
				equal.Add(b)
			}
		}
	}
	return equal, reports
}

func TestRequestedRepairReportsResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		accepted := c.divergeReplicas(t, rand.New(rand.NewPCG(7, 1)), testenv.ByTier(300, 2000))
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 9, nil)
		equal, reports := c.waitForRepair(t, 9)
		if equal.Len() != 16 {
			t.Errorf("%d buckets are equal: %+v", equal.Len(), reports)
		}
		c.checkEqual(t, accepted)
		total := repair.Report{}
		differed := 0
		for _, report := range reports {
			total.Sent, total.Rounds, total.Failed, total.Bytes = total.Sent+report.Sent, total.Rounds+report.Rounds, total.Failed+report.Failed, total.Bytes+report.Bytes
			differed += report.Differed.Len()
			if len(report.Unrepaired) > 0 {
				t.Errorf("%+v", report.Unrepaired)
			}
		}
		if total.Sent == 0 || total.Rounds == 0 || total.Failed != 0 || total.Bytes == 0 || differed != 16 {
			t.Errorf("%+v, %d differed", total, differed)
		}
	})
}

// A request does not wait for the next pass, and compares only its own buckets.
func TestRequestedRepairStartsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		stop := c.startRepairers(t)
		defer stop()
		time.Sleep(5*time.Second + 300*time.Millisecond) // a pass has just ended
		before := c.Nodes[0].Stats().Compared
		c.startRepair(t, 1, []kv.Bucket{3, 5})
		synctest.Wait()
		equal, _ := topology.BucketSet(nil), 0
		for _, n := range c.Nodes {
			report, _ := n.Report(1)
			for b := range kv.Bucket(16) {
				if report.Equal.Has(b) {
					equal.Add(b)
				}
			}
		}
		if equal.Len() != 2 || !equal.Has(3) || !equal.Has(5) {
			t.Errorf("%v", equal)
		}
		if n := c.Nodes[0].Stats().Compared - before; n > 2 {
			t.Errorf("%d comparisons", n)
		}
		if _, reports := c.waitForRepair(t, 1); len(reports) != 3 {
			t.Errorf("%d reports", len(reports))
		}
	})
}

// The report names the unreachable replica, and the other replicas are still repaired.
func TestRequestedRepairWithReplicaDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		for i := range 500 {
			c.Accept(t, c.Nodes[i%2], fmt.Sprint("key", i), "here", kv.MakeBallot(5, 1))
		}
		c.Nodes[2].Unreachable.Store(true)
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 1, nil)
		equal, reports := c.waitForRepair(t, 1)
		if equal.Len() != 0 {
			t.Errorf("%d buckets are reported equal although a replica is down", equal.Len())
		}
		n := 0
		for _, report := range reports {
			for _, u := range report.Unrepaired {
				n += u.Buckets.Len()
				if !strings.Contains(u.Reason, "0000000000000003 is unreachable") {
					t.Errorf("%q", u.Reason)
				}
			}
		}
		if n != 16 {
			t.Errorf("%d buckets are reported: %+v", n, reports)
		}
		for b := range kv.Bucket(16) {
			if c.Nodes[0].Local.Trees.TreeInfo(b).Root != c.Nodes[1].Local.Trees.TreeInfo(b).Root {
				t.Errorf("bucket %d differs between the reachable replicas", b)
			}
		}
		c.Nodes[2].Unreachable.Store(false)
		c.startRepair(t, 2, nil)
		if equal, reports := c.waitForRepair(t, 2); equal.Len() != 16 {
			t.Errorf("%+v", reports)
		}
	})
}

// The repair waits for a replica that is reachable but does not respond, and then reports it.
func TestRequestedRepairWithUnresponsiveReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.Nodes[1].DropsBucketRPCs.Store(true)
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 1, nil)
		time.Sleep(5 * time.Second)
		if report, _ := c.Nodes[0].Report(1); !report.Running {
			t.Errorf("repair ended without waiting: %+v", report)
		}
		_, reports := c.waitForRepair(t, 1)
		for _, u := range reports[0].Unrepaired {
			if !strings.Contains(u.Reason, "0000000000000002 did not respond") {
				t.Errorf("%q", u.Reason)
			}
		}
	})
}

func TestRequestedRepairEndsUnderWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.RebuildTrees(t)
		stop := c.startRepairers(t)
		defer stop()
		start := time.Now()
		stopWriter := make(chan struct{})
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i := uint64(1); ; i++ {
				select {
				case <-stopWriter:
					return
				case <-time.After(time.Millisecond):
				}
				// No two replicas ever have the same version.
				c.Accept(t, c.Nodes[i%3], "hot", fmt.Sprint(i), kv.MakeBallot(1<<20+i<<8, 1))
			}
		}()
		c.startRepair(t, 1, nil)
		equal, reports := c.waitForRepair(t, 1)
		took := time.Since(start)
		close(stopWriter)
		<-done
		busy := 0
		for _, report := range reports {
			busy += report.Busy.Len()
		}
		if equal.Len() != 16 || busy != 1 || took > 10*time.Second {
			t.Errorf("%v: %d busy: %+v", took, busy, reports)
		}
	})
}

// A node remembers a limited number of repairs and never evicts a running one.
func TestRequestsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		n := c.Nodes[0]
		for id := range uint64(4) {
			if err := n.StartRepair(id+1, nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.StartRepair(4, nil); err != nil {
			t.Errorf("repeated ID: %v", err)
		}
		if err := n.StartRepair(5, nil); err == nil {
			t.Error("a fifth repair was accepted")
		}
		if err := n.StartRepair(6, []kv.Bucket{16}); err == nil {
			t.Error("a bucket that does not exist was accepted")
		}
		stop := c.startRepairers(t)
		defer stop()
		c.waitForRepair(t, 4)
		if err := n.StartRepair(5, nil); err != nil {
			t.Error(err)
		}
		if _, ok := n.Report(1); ok {
			t.Error("the oldest is still remembered")
		}
		if report, ok := n.Report(0); !ok || report.ID != 5 {
			t.Errorf("the last one is %+v", report)
		}
	})
}

// Nodes can disagree on whether a node is slow. Here, the other nodes leave buckets to a node that has found itself slow.
func TestRequestedRepairCoversBucketsOfSlowNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.Nodes[0].Describe = func(id kv.NodeID) nodestate.Peer {
			return nodestate.Peer{State: peertest.StateIf(id == 1, nodestate.Slow)}
		}
		accepted := c.divergeReplicas(t, rand.New(rand.NewPCG(7, 1)), 200)
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 1, nil)
		if equal, _ := c.waitForRepair(t, 1); equal.Len() != 16 {
			t.Fatalf("%d of 16 buckets are equal", equal.Len())
		}
		c.checkEqual(t, accepted)
	})
}

// A stalled node might never finish a comparison, and the operator would wait for its report.
func TestStalledNodeLeadsNoRequestedRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		stalled := c.Nodes[0]
		stalled.Describe = func(id kv.NodeID) nodestate.Peer {
			return nodestate.Peer{State: peertest.StateIf(id == 1, nodestate.Stalled)}
		}
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 1, nil)
		c.waitForRepair(t, 1)
		if compared := stalled.Stats().Compared; compared != 0 {
			t.Errorf("the stalled node compared %d buckets", compared)
		}
	})
}

// While a requested repair waits for a bucket, the periodic passes still repair the others.
func TestRequestedRepairDoesNotStopFullPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := newLedCluster(t)
		c.RebuildTrees(t)
		c.recordRounds()
		c.store(t, c.keyInLeaf(0, 0), "never chosen", 5, 2)
		defer c.startRepairers(t)()
		time.Sleep(time.Second)
		c.startRepair(t, 1, []kv.Bucket{0})
		time.Sleep(time.Second)
		missed := c.keyInLeaf(1, 0)
		c.store(t, missed, "v", 5, 1, 2)
		time.Sleep(2 * time.Second)
		if report, _ := leader.Report(1); !report.Running || !c.has(t, 3, missed, 5) {
			t.Errorf("bucket 1 was not repaired during the repair %+v", report)
		}
	})
}
