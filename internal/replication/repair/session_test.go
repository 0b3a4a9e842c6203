package repair_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/store/storetest"
)

// The kinds of leaf that node 3 lacks at the start of a session. Each is also the index of the leaf, and a bit of
// the number of the bucket that has it.
const (
	stableLeaf   = iota
	busyLeaf     // Nodes 1 and 2 accept another write during the session
	inFlightLeaf // The write reaches node 3 during the session
	purgedLeaf   // Node 3 has purged the tombstone
)

func hasLeaf(b kv.Bucket, kind int) bool { return b&(1<<kind) != 0 }

// divergeLeaves gives each of the 16 buckets another combination of differing leaves.
func (c *cluster) divergeLeaves(t *testing.T) {
	var secondWrites [16]func()
	for b := range kv.Bucket(16) {
		for kind, value := range []string{stableLeaf: "v", busyLeaf: "v", inFlightLeaf: "v", purgedLeaf: ""} {
			if hasLeaf(b, kind) {
				c.store(t, c.keyInLeaf(b, kind), value, 5, 1, 2)
			}
		}
		if err := c.Nodes[2].Local.RaiseMinBallot(b, 5); err != nil {
			t.Fatal(err)
		}
		secondWrites[b] = sync.OnceFunc(func() {
			if hasLeaf(b, busyLeaf) {
				c.store(t, c.keyInLeaf(b, busyLeaf), "v", 6, 1, 2)
			}
			if hasLeaf(b, inFlightLeaf) {
				c.store(t, c.keyInLeaf(b, inFlightLeaf), "v", 5, 3)
			}
		})
	}
	intercept(c.Nodes[0], func(x *exchange) {
		if x.kind == bucketrpc.MsgDigests {
			time.AfterFunc(time.Millisecond, secondWrites[x.bucket()])
		}
	})
}

// A session repairs the stable leaves. It leaves a busy one for later, unless the bucket has not been verified for
// long or a requested repair has compared it three times. Only leaves that it has dealt with let it verify the bucket.
func TestSessionTreatsBusyLeaves(t *testing.T) {
	for name, tc := range map[string]struct {
		verifiedAgo time.Duration // 0 means never
		tries       int           // Of a requested repair
		repairsBusy bool
	}{
		"never compared":     {},
		"recently verified":  {verifiedAgo: repair.BusyLeafGracePeriod - time.Millisecond},
		"verified long ago":  {verifiedAgo: repair.BusyLeafGracePeriod, repairsBusy: true},
		"requested, 2 tries": {tries: 2},
		"requested, 3 tries": {tries: 3, repairsBusy: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			c.RebuildTrees(t)
			if tc.verifiedAgo > 0 {
				leader.Pass(t.Context())
				c.Now.Add(tc.verifiedAgo.Milliseconds())
			}
			if err := leader.StartRepair(1, nil); err != nil {
				t.Fatal(err)
			}
			c.Nodes[2].DropsBucketRPCs.Store(true)
			for range tc.tries {
				leader.Pass(t.Context())
			}
			c.Nodes[2].DropsBucketRPCs.Store(false)
			c.divergeLeaves(t)
			leader.Pass(t.Context())

			report, _ := leader.Report(1)
			unreconciled := int64(0)
			for b := range kv.Bucket(16) {
				stable, busy, purged := hasLeaf(b, stableLeaf), hasLeaf(b, busyLeaf), hasLeaf(b, purgedLeaf)
				if c.has(t, 3, c.keyInLeaf(b, stableLeaf), 5) != stable ||
					c.has(t, 3, c.keyInLeaf(b, busyLeaf), 6) != (busy && tc.repairsBusy) ||
					!c.has(t, 3, c.keyInLeaf(b, purgedLeaf), 0) {
					t.Errorf("%s, leaves %04b: the wrong leaves were repaired", name, b)
				}
				// After a repair, only equal roots verify a bucket. A purged tombstone keeps them apart.
				wantVerified := !stable && !busy || !purged && (!busy || tc.repairsBusy)
				wantBusy := tc.tries == 3 && busy && !stable && !purged
				if !wantVerified {
					unreconciled += count(stable) + count(busy)
				}
				isVerified := leader.Verified(b) == c.Now.Load()
				if isVerified != wantVerified || report.Equal.Has(b) != wantVerified || report.Busy.Has(b) != wantBusy {
					t.Errorf("%s, leaves %04b: verified is %t, equal is %t and busy is %t",
						name, b, isVerified, report.Equal.Has(b), report.Busy.Has(b))
				}
			}
			if s := leader.Stats(); s.Unreconciled != unreconciled || s.Differed != 15 || report.Differed.Len() != 15 {
				t.Errorf("%s: got %+v, want %d unreconciled keys and 15 differing buckets", name, s, unreconciled)
			}
		})
	}
}

// A leaf with a purged tombstone counts as equal only if nothing else differs in the bucket.
func TestPurgedTombstoneExplainsOnlyItself(t *testing.T) {
	for name, addDifference := range map[string]func(*testing.T, *cluster){
		"nothing else": nil,
		"unchosen record in the leaf": func(t *testing.T, c *cluster) {
			for _, key := range c.keysIn(0, "key", 50) {
				if c.NewCall(key).Hash>>57 == 0 { // The first leaf of bucket 0
					c.store(t, key, "v", 6, 2)
				}
			}
		},
		"leaf whose records are not listed": func(t *testing.T, c *cluster) {
			key := c.keyInLeaf(0, 1)
			c.store(t, key, "v", 6, 2)
			call := c.NewCall(key)
			// The tree misses this purge.
			if err := storetest.Purge(c.Nodes[1].Engine, 0, call.Hash, call.Key, 6); err != nil {
				t.Fatal(err)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			c.RebuildTrees(t)
			c.recordRounds()
			c.store(t, c.keyInLeaf(0, 0), "", 5, 1, 2)
			if err := c.Nodes[2].Local.RaiseMinBallot(0, 5); err != nil {
				t.Fatal(err)
			}
			if addDifference != nil {
				addDifference(t, c)
			}
			leader.Pass(t.Context())
			if isVerified := leader.Verified(0) != 0; isVerified != (addDifference == nil) {
				t.Errorf("%s: verified is %t", name, isVerified)
			}
		})
	}
}

// A busy bucket counts as repaired only if every replica took part and stored its records.
func TestBusyBucketNeedsAllReplicas(t *testing.T) {
	for _, isDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f, wrap := newFaults()
			c, leader := newLedCluster(t, wrap)
			c.RebuildTrees(t)
			c.recordRounds()
			if err := leader.StartRepair(1, []kv.Bucket{0}); err != nil {
				t.Fatal(err)
			}
			c.Nodes[2].Unreachable.Store(true)
			for range 3 {
				leader.Pass(t.Context())
			}
			c.Nodes[2].Unreachable.Store(isDown)
			holders := []kv.NodeID{1, 2}
			if isDown {
				holders = holders[:1]
			}
			key := c.keyInLeaf(0, 0)
			c.store(t, key, "v", 5, holders...)
			time.AfterFunc(time.Millisecond, func() { c.store(t, key, "v", 6, holders...) })
			f.arm(call{"Write on node 3", 1})
			leader.Pass(t.Context())
			if report, _ := leader.Report(1); report.Equal.Has(0) || report.Failed != count(!isDown) {
				t.Errorf("node 3 is down: %t; got %+v", isDown, report)
			}
		})
	}
}
