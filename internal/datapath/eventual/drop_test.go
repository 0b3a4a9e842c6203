package eventual_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/eventual"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// retireWithWrites retires the last node after it has accepted writes alone, and reconnects it.
func (c cartCluster) retireWithWrites(keys []string) (retired *nodetest.Node) {
	retired = c.Nodes[len(c.Nodes)-1]
	c.reachOnly(retired)
	c.mustRun(retired, kv.Set, keys)
	c.retire(retired.ID)
	c.reachOnly(c.Nodes...)
	return retired
}

// refuseMerges sets whether the nodes fail the calls of coordinators. They still respond to a migrator.
func (c cartCluster) refuseMerges(refuses bool) {
	for _, n := range c.Nodes {
		n.DropsReplicaCalls.Store(refuses)
	}
}

func (s *lazyStore) countDurable() (count int) {
	for _, entries := range s.entries {
		count += len(entries)
	}
	return count
}

// The former copies together are far larger than the hint store, and so is each of them.
func TestDropNeedsNoSpaceForHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCartCluster(t, 4)
		retired := c.Nodes[3]
		var b kv.Batch
		for _, key := range cartKeys("", 16*20) {
			if c.NewCall(key).Bucket >= testenv.ByTier[kv.Bucket](2, 16) {
				continue
			}
			*b.Add() = kv.Op{Kind: kv.Set, Key: []byte(key), Value: bytes.Repeat([]byte("v"), 100<<10)}
		}
		c.reachOnly(retired)
		retired.Eventual.Do(&b)
		c.retire(retired.ID)
		c.reachOnly(c.Nodes...)
		c.RunMigrators(t, time.Second)
		if left, got := retired.Engine.Stats().Items, c.Nodes[0].Engine.Stats().Items; left > 0 || got != int64(len(b.Ops)) {
			t.Errorf("the retired node keeps %d keys, and a replica has %d of %d", left, got, len(b.Ops))
		}
	})
}

// Records that no replica confirms become hints. Those must be fsynced before the drop, and their deletion before a
// promise.
func TestHintsOfDropAreFsynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCartCluster(t, 4)
		keys := cartKeys("", 100)
		retired := c.retireWithWrites(keys)
		hints := &lazyStore{Engine: retired.HintEngine.Engine, t: t}
		retired.HintEngine.Engine = hints
		c.refuseMerges(true)
		c.RunMigrators(t, time.Second)
		if left, durable := retired.Engine.Stats().Items, hints.countDurable(); left > 0 || durable != len(keys) {
			t.Fatalf("the store keeps %d keys, and %d of %d hints are fsynced", left, durable, len(keys))
		}

		c.refuseMerges(false)
		retired.Eventual.HandOffHints(t.Context())
		req := eventual.WatermarkRequest{Buckets: []kv.Bucket{0}, Epochs: []kv.Epoch{c.top().Route(0).Epoch}, Counter: 1}
		resp, err := retired.Eventual.HandlePromise(t.Context(), &req)
		if err != nil || !resp.Granted[0] || hints.countDurable() > 0 {
			t.Errorf("the promise returns %+v and %v, and a power loss would restore %d hints", resp, err, hints.countDurable())
		}
	})
}

// stalledPurges is a store whose purges wait until resume is closed.
type stalledPurges struct {
	store.Engine
	resume chan struct{}
}

func (s stalledPurges) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	<-s.resume
	s.Engine.PurgeAll(b, requests)
}

// A node delivers a hint to its own replica, and loses the bucket before it deletes the hint. The drop stores the same
// hint again, which that handoff must not delete.
func TestDropWaitsForRunningHandoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCartCluster(t, 4)
		alone := c.Nodes[3]
		keys := cartKeys("", 1)
		c.reachOnly(alone)
		c.mustRun(alone, kv.Set, keys)
		call := c.NewCall(keys[0])
		alone.HintEngine.Write(&store.Write{
			Bucket: call.Bucket, Hash: call.Hash, Key: call.Key, Record: c.StoredRecord(t, alone, keys[0]), Callback: ignoreWrite{},
		})
		stalled := stalledPurges{alone.HintEngine.Engine, make(chan struct{})}
		alone.HintEngine.Engine = stalled
		go alone.Eventual.HandOffHints(t.Context())
		synctest.Wait()

		c.retire(alone.ID)
		c.reachOnly(c.Nodes...)
		c.refuseMerges(true)
		c.RunMigrators(t, time.Second)
		close(stalled.resume)
		synctest.Wait()
		c.refuseMerges(false)
		c.RunMigrators(t, time.Second)
		alone.Eventual.HandOffHints(t.Context())
		if c.countValues(c.Nodes[0], keys) != 1 {
			t.Error("the write is lost")
		}
	})
}

// The backlog includes the buckets that a node cannot drop yet.
func TestBacklogIncludesFormerCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCartCluster(t, 4)
		retired := c.retireWithWrites(cartKeys("", 100))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		retired.Eventual.RunHandoff(ctx)
		if got, want := retired.Eventual.HintBacklog(), (eventual.HintBacklog{Records: 100, IsLasting: true}); got != want {
			t.Errorf("before the drop: got %+v, want %+v", got, want)
		}
		c.RunMigrators(t, time.Second)
		if got := retired.Eventual.HintBacklog(); got != (eventual.HintBacklog{}) {
			t.Errorf("after the drop: got %+v", got)
		}
	})
}
