package repair_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/test/peertest"
)

// The states of a bucket. Each is also the number of the bucket that has it.
const (
	equalBucket     kv.Bucket = iota
	staleBucket               // Node 2 has a key that node 1 lacks
	convergedBucket           // That key reaches all nodes after the comparison of roots
	corruptBucket             // The tree of node 1 omits a corrupt record that no other node has
	unbuiltBucket             // Node 1 has no tree
	bucketStates
)

// A replicaState is the state of node 3. reason is a part of what a requested repair then reports.
type replicaState struct {
	reason      string
	isReachable bool
	apply       func(*testing.T, *cluster)
}

var replicaStates = []replicaState{
	{"", true, func(*testing.T, *cluster) {}},
	{"is unreachable", false, func(_ *testing.T, c *cluster) { c.Nodes[2].Unreachable.Store(true) }},
	{"did not respond", true, func(_ *testing.T, c *cluster) { c.Nodes[2].DropsBucketRPCs.Store(true) }},
	{"3 is still rebuilding", true, func(_ *testing.T, c *cluster) {
		c.Nodes[2].Replica = replica.New(c.Nodes[2].Engine, 3, c.View)
	}},
	{"was lost", false, func(t *testing.T, c *cluster) {
		seats := c.Topology.Load().ReplicaSets[0].Replicas
		c.setReplicas(t, seats[0], seats[1], lostSeat)
	}},
}

// A nodeRole describes the part of node 1 in the repair of all buckets.
type nodeRole struct {
	name                      string
	isFirst, isSlow, isNeeded bool
	compares, repairs, leads  bool
}

var nodeRoles = []nodeRole{
	{name: "leader", isFirst: true, compares: true, repairs: true, leads: true},
	{name: "follower"},
	{name: "follower that must compare", isNeeded: true, compares: true, repairs: true},
	{name: "slow follower", isSlow: true},
	{name: "observer", isFirst: true, isSlow: true, compares: true},
	{name: "observer that must compare", isFirst: true, isSlow: true, isNeeded: true, compares: true, repairs: true},
}

// newBucketStates returns a cluster with one bucket in each state. Its rounds copy staleKey to node 1.
func newBucketStates(t *testing.T, role nodeRole) (c *cluster, staleKey string) {
	h := newCorruptCluster(t, 3, 1)
	c = h.cluster
	n := c.Nodes[0]
	n.ComparePairDigest = nil
	if c.setReplicas(t, 2, 1, 3); role.isFirst {
		c.setReplicas(t, 1, 2, 3)
	}
	n.Describe = func(id kv.NodeID) nodestate.Peer {
		return nodestate.Peer{State: peertest.StateIf(role.isSlow && id == 1, nodestate.Slow)}
	}
	n.NeedsComparison = func(kv.Bucket) bool { return role.isNeeded }
	staleKey = c.keyInLeaf(staleBucket, 0)
	converging, corrupt := c.keyInLeaf(convergedBucket, 0), c.keyInLeaf(corruptBucket, 0)
	c.store(t, staleKey, "v", 5, 2, 3)
	c.store(t, converging, "v", 5, 2, 3)
	c.store(t, corrupt, "v", 5, 1)
	h.corruptKeys(corrupt)
	for _, other := range c.Nodes {
		other.EnsureReplicated = func([][]byte) error {
			c.store(t, staleKey, "v", 5, 1)
			return nil
		}
		for b := range bucketStates - kv.Bucket(count(other == n)) {
			if err := other.Local.Trees.RebuildTree(t.Context(), b); err != nil {
				t.Fatal(err)
			}
		}
	}
	intercept(n, func(x *exchange) {
		if x.kind == bucketrpc.MsgRoots && x.to == 2 {
			c.Accept(t, n, converging, "v", 5)
		}
	})
	return c, staleKey
}

// A pass reports a bucket as equal only if it has compared all local records with all reachable replicas. It
// verifies a bucket only as the leader, and only if every replica took part.
func TestPassResults(t *testing.T) {
	for _, role := range nodeRoles {
		for _, third := range replicaStates {
			synctest.Test(t, func(t *testing.T) {
				name := fmt.Sprintf("%s, node 3 %q", role.name, third.reason)
				c, staleKey := newBucketStates(t, role)
				third.apply(t, c)
				n, isComplete := c.Nodes[0], third.reason == ""
				var reported [16]bool
				n.Timestamp = func() uint64 { return 77 }
				n.OnBucketEqual = func(b kv.Bucket, epoch kv.Epoch, timestamp uint64, all bool) {
					reported[b] = true
					if epoch != c.View().Route(b).Epoch || timestamp != 77 || all != isComplete {
						t.Errorf("%s: bucket %d was reported with %d, %d and %t", name, b, epoch, timestamp, all)
					}
				}
				n.RequestedPass(t.Context())
				if requests := c.Requests.Load(); requests > 0 {
					t.Errorf("%s: a pass without requested buckets sent %d requests", name, requests)
				}
				n.Pass(t.Context())

				if isRepaired := c.has(t, 1, staleKey, 5); isRepaired != role.repairs {
					t.Errorf("%s: repaired is %t", name, isRepaired)
				}
				mayReport := role.compares && (isComplete || !third.isReachable)
				wantReported := [16]bool{
					equalBucket:     mayReport,
					staleBucket:     role.repairs && isComplete,
					convergedBucket: mayReport && role.repairs,
				}
				if reported != wantReported {
					t.Errorf("%s: reported buckets %v, want %v", name, reported, wantReported)
				}
				for b := range bucketStates {
					wantVerified := role.leads && isComplete && b != unbuiltBucket
					if isVerified := n.Verified(b) != 0; isVerified != wantVerified {
						t.Errorf("%s: the verification of bucket %d is %t", name, b, isVerified)
					}
				}
			})
		}
	}
}

// A requested repair names the replica that kept it from verifying a bucket.
func TestReportExplainsUnverifiedBuckets(t *testing.T) {
	for _, third := range replicaStates {
		synctest.Test(t, func(t *testing.T) {
			c, _ := newBucketStates(t, nodeRoles[0])
			third.apply(t, c)
			n := c.Nodes[0]
			if err := n.StartRepair(1, []kv.Bucket{equalBucket, unbuiltBucket}); err != nil {
				t.Fatal(err)
			}
			n.RequestedPass(t.Context())
			time.Sleep(time.Hour)
			n.RequestedPass(t.Context())
			report, _ := n.Report(1)
			reasons := map[kv.Bucket]string{equalBucket: third.reason, unbuiltBucket: "1 is still rebuilding"}
			for b, want := range reasons {
				got := reasonFor(report, b)
				if !strings.Contains(got, want) || report.Equal.Has(b) != (want == "") {
					t.Errorf("bucket %d: got reason %q, want %q; report %+v", b, got, want, report)
				}
			}
		})
	}
}

func reasonFor(report repair.Report, b kv.Bucket) string {
	hasBucket := func(u repair.UnrepairedBuckets) bool { return u.Buckets.Has(b) }
	if i := slices.IndexFunc(report.Unrepaired, hasBucket); i >= 0 {
		return report.Unrepaired[i].Reason
	}
	return ""
}

// The second comparison of a repaired bucket needs all trees and all replicas, like the first. The bucket is empty
// by then, so a missing tree has the same root as the others.
func TestRepairedBucketNeedsCompleteSecondComparison(t *testing.T) {
	for name, disturb := range map[string]func(*cluster){
		"undisturbed":  func(*cluster) {},
		"replica down": func(c *cluster) { c.Nodes[2].Unreachable.Store(true) },
		"no tree":      func(c *cluster) { c.Nodes[0].Replica = replica.New(c.Nodes[0].Engine, 1, c.View) },
	} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			c.RebuildTrees(t)
			c.store(t, c.keyInLeaf(0, 0), "", 5, 1)
			leader.EnsureReplicated = func(keys [][]byte) error {
				tombstone := sweep.Tombstone{Hash: c.NewCall(string(keys[0])).Hash, Key: keys[0], Ballot: 5}
				_, _, err := leader.Local.PurgeRecords(0, []sweep.Tombstone{tombstone})
				disturb(c)
				return err
			}
			leader.Pass(t.Context())
			if isVerified := leader.Verified(0) != 0; isVerified != (name == "undisturbed") {
				t.Errorf("%s: verified is %t", name, isVerified)
			}
		})
	}
}

// A bucket's age counts from its last verification, or from its first comparison under this leader.
func TestStatsReportOldestBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := newLedCluster(t)
		c.RebuildTrees(t)
		c.recordRounds()
		leader.OnBucketEqual = nil
		passAt := func(now int64, want repair.Stats) {
			t.Helper()
			c.Now.Store(now)
			leader.Pass(t.Context())
			if got := leader.Stats(); got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
		if got := leader.Stats(); got != (repair.Stats{}) {
			t.Errorf("got %+v before the first pass", got)
		}
		passAt(100, repair.Stats{Compared: 16, OldestVerifiedAt: 100})
		c.store(t, c.keyInLeaf(5, 0), "not chosen", 5, 2)
		passAt(200, repair.Stats{Compared: 31, Differed: 1, Unreconciled: 1, OldestVerifiedAt: 100, OldestBucket: 5})
		c.setReplicas(t, 2, 1, 3)
		passAt(300, repair.Stats{Compared: 31, Differed: 1})
		c.setReplicas(t, 1, 2, 3)
		if got := leader.Stats(); got.OldestVerifiedAt != 0 {
			t.Errorf("got %+v before the new leader's first pass", got)
		}
		passAt(400, repair.Stats{Compared: 46, Differed: 2, Unreconciled: 1, OldestVerifiedAt: 400})
	})
}
