package manager_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

func TestSyncNeedsMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLossyCluster(t, 1, 3)
		defer c.close()
		c.setIsolated(1, true)
		if err := joinNode(t, c.all[2], 50, 5*time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // The announcement has failed
		if err := c.all[1].SyncTopology(t.Context()); err == nil {
			t.Error("an isolated node has confirmed its topology")
		}
		c.setIsolated(1, false)
		c.setIsolated(2, true)
		err := c.all[1].SyncTopology(t.Context())
		if _, hasChange := c.all[1].Topology().Node(50); err != nil || !hasChange {
			t.Errorf("got %v, and the change is known: %t", err, hasChange)
		}
	})
}

// The proposer may be the only node that knows of a committed change.
func TestSyncNeverMissesCommittedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		confirmed := 0
		for seed := range uint64(60) {
			c := newLossyCluster(t, seed, 3)
			c.loss = 0.3
			joinErr := joinNode(t, c.all[2], 50, time.Minute)
			c.setIsolated(2, true)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			reader := c.all[kv.NodeID(1+2*(seed%2))]
			if err := reader.SyncTopology(ctx); joinErr == nil && err == nil {
				confirmed++
				if _, hasChange := reader.Topology().Node(50); !hasChange {
					t.Errorf("seed %d: the confirmed topology lacks a committed change", seed)
				}
			}
			cancel()
			c.close()
		}
		if confirmed == 0 {
			t.Error("no read has succeeded")
		}
	})
}
