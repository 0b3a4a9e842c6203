package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
)

// A quorum of the joining set is not enough. A bucket is not transferred until the new replica has
// it, whether that replica is down from the start, fails halfway or returns empty.
func TestTransferRequiresNewReplica(t *testing.T) {
	for name, after := range map[string]int64{"down from the start": 0, "dies halfway": 40} {
		t.Run(name, func(t *testing.T) {
			withGrowingCluster(t, 300, func(t *testing.T, g *growingCluster) {
				g.StartAttach(t)
				newReplica := g.Nodes[3]
				newReplica.Unreachable.Store(after == 0)
				var installed atomic.Int64
				newReplica.Engine.(*hookedEngine).onWrite = func(*store.Write) {
					if installed.Add(1) == after {
						newReplica.Unreachable.Store(true)
					}
				}
				g.RunMigrators(t, 5*time.Second)
				if !newReplica.Unreachable.Load() {
					t.Fatalf("the new replica installed %d records and never failed", installed.Load())
				}
				g.checkNewReplicaComplete(t)
				newReplica.Unreachable.Store(false)
				g.RunMigrators(t, 5*time.Second)
				if finished := g.CheckTransferred(t); finished != 3 {
					t.Errorf("%d of 3 replicas have transferred everything after the new replica returned", finished)
				}
				g.checkNewReplicaComplete(t)
			})
		})
	}
}

// Writes during the new replica's downtime are chosen without it, so a round does not rewrite them.
// They must still be sent before the bucket counts as transferred.
func TestNewReplicaReceivesMissedWrites(t *testing.T) {
	withGrowingCluster(t, 300, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		newReplica := g.Nodes[3]
		for _, when := range []string{"before anything was sent", "when all was"} {
			newReplica.Unreachable.Store(true)
			for i := range 100 {
				nodetest.RunOps(g.Nodes[i%3].Coordinator,
					kv.Op{Kind: kv.Set, Key: key(i), Value: []byte(when)},
					kv.Op{Kind: kv.Delete, Key: key(100 + i)},
					kv.Op{Kind: kv.Set, Key: fmt.Append(key(i), when), Value: []byte("new")})
			}
			g.RunMigrators(t, 2*time.Second)
			newReplica.Unreachable.Store(false)
			g.RunMigrators(t, 5*time.Second)
			if finished := g.CheckTransferred(t); finished != 3 {
				t.Errorf("%s: %d of 3 replicas have transferred everything", when, finished)
			}
			g.checkNewReplicaComplete(t)
		}
	})
}

// A proposer that finds a value chosen stops after its prepare. The promise that it leaves on the
// new replica makes that replica reject the value, both as a copy and in a sender's round.
func TestNewReplicaReceivesKeysWithHigherPromise(t *testing.T) {
	const keys = 100
	for name, missedWrites := range map[string]int{"written before the migration": 0, "missed during the migration": keys} {
		t.Run(name, func(t *testing.T) {
			withGrowingCluster(t, keys, func(t *testing.T, g *growingCluster) {
				g.StartAttach(t)
				newReplica, top := g.Nodes[3], g.Topology.Load()
				newReplica.Unreachable.Store(true)
				for i := range missedWrites {
					nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Set, Key: key(i), Value: []byte("missed")})
				}
				newReplica.Unreachable.Store(false)
				for i := range keys {
					c := &replica.Call{Key: key(i), Hash: top.Space().Hash(key(i)), Ballot: kv.MakeBallot(1<<40, 2)}
					c.Bucket = top.Space().Bucket(c.Hash)
					c.Epoch = top.Route(c.Bucket).Epoch
					if top.Route(c.Bucket).Joining && (!newReplica.Local.Prepare(c) || c.Status != replica.OK) {
						t.Fatalf("prepare %q: %v, %v", c.Key, c.Status, c.Err)
					}
				}
				// Only one sender runs, so that no other can send what it has left out.
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				g.Migrators[0].Run(ctx)
				if buckets, _ := g.Migrators[0].TransferredBuckets(); len(buckets) == 0 {
					t.Fatal("no bucket was transferred")
				}
				g.checkNewReplicaComplete(t)
				g.RunMigrators(t, 5*time.Second) // The remaining buckets have other preferred senders
				if finished := g.CheckTransferred(t); finished != 3 {
					t.Errorf("%d of 3 replicas have transferred everything", finished)
				}
				g.checkNewReplicaComplete(t)
			})
		})
	}
}

// A bucket whose rounds fail is not transferred, whether its keys fill one batch of rounds or several.
func TestFailedRoundsFailTheTransfer(t *testing.T) {
	const roundBatchKeys = 256
	for _, keys := range []int{1, roundBatchKeys + 1} {
		withGrowingCluster(t, 0, func(t *testing.T, g *growingCluster) {
			before := g.Topology.Load()
			g.StartAttach(t)
			during, bucket := g.Topology.Load(), g.MigratingBuckets()[0]
			g.Topology.Store(before)
			for i, added := 0, 0; added < keys; i++ {
				if g.NewCall(string(key(i))).Bucket == bucket {
					g.Accept(t, g.Nodes[0], string(key(i)), "not chosen", 1<<40)
					added++
				}
			}
			g.Topology.Store(during)
			g.disablePreferredSender()
			var hasFailed atomic.Bool
			g.Nodes[0].EnsureReplicated = func(keys [][]byte) error {
				if len(keys) > 0 {
					hasFailed.Store(true)
					return errors.New("no quorum")
				}
				return nil
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			g.Migrators[0].Run(ctx)
			if done, _ := g.Migrators[0].TransferredBuckets(); !hasFailed.Load() || slices.Contains(done, bucket) {
				t.Errorf("%d keys: the rounds of bucket %d fail, and the buckets %v are transferred", keys, bucket,
					done)
			}
		})
	}
}

// checkNewReplicaComplete checks that the new replica has every record of the transferred buckets.
// Its ballot may be lower, because rounds by several replicas propose the same value again.
func (g *growingCluster) checkNewReplicaComplete(t *testing.T) {
	t.Helper()
	for i, m := range g.Migrators[:3] {
		buckets, _ := m.TransferredBuckets()
		for _, b := range buckets {
			for e, err := range g.Nodes[i].Engine.Scan(b) {
				if err != nil {
					t.Fatal(err)
				}
				f, _, err := g.Nodes[3].Local.Get(b, e.Hash, e.Key, nil)
				has := err == nil && (f.Record.Ballot >= e.Record.Ballot || f.Record.Epoch == e.Record.Epoch &&
					f.Record.Tombstone == e.Record.Tombstone && bytes.Equal(f.Record.Item.Value, e.Record.Item.Value))
				if !has {
					t.Errorf("node %d has transferred bucket %d, but the new replica lacks %q", i+1, b, e.Key)
				}
			}
		}
	}
}
