package integration_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/node"
)

// An empty node knows nothing about a member, so it cannot confirm the member's data directory.
func TestEmptyNodeDoesNotEndQuarantine(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(0, 1, 2)
		empty := testConfig(t, node.StoreDisk)
		empty.Peer, empty.Join = virtualPeer(0), []string{virtualPeer(2)}
		ctx, cancel := context.WithCancel(t.Context())
		var joining sync.WaitGroup
		defer joining.Wait()
		defer cancel()
		joining.Go(func() {
			if n, err := startNode(ctx, t, empty); err == nil {
				<-ctx.Done()
				stop(t, n)
			}
		})
		c.start(2, false)
		c.settle()
		if res := runOp(c.nodes[2], kv.Get, eventualPrefix+"0", ""); res.Err == nil {
			t.Errorf("the node serves %q from a directory that may be an older copy", res.Item.Value)
		}
	})
}

func TestRecoveryPlanIgnoresRelayedContact(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(2)
		stoppedAt := time.Now().UnixMilli()
		c.settle()
		c.stop(0)
		c.start(2, false)
		c.settle() // Node 1 passes on the last announcement of node 0
		plan, err := c.nodes[1].Recoverer().PlanRecovery(t.Context(), api.RecoveryRequest{Lost: []string{virtualPeer(0)}})
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range plan.Nodes {
			if n.Peer != virtualPeer(0) && (n.LastContact == 0 || n.LastContact > stoppedAt != (n.Peer == virtualPeer(1))) {
				t.Errorf("the last contact of %s is %d ms after node 2 stopped", n.Peer, n.LastContact-stoppedAt)
			}
		}
	})
}

// A starting node reports its store only after it has inspected it.
func TestRecoveryPlanWaitsForStartingNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		snapshot := c.snapshot(2)
		c.stop(2, 0)
		c.dirs[2] = snapshot
		var starting sync.WaitGroup
		defer starting.Wait()
		starting.Go(func() { c.start(2, false) })
		time.Sleep(300 * time.Millisecond) // Node 2 waits for node 0 for a second
		plan, err := c.nodes[1].Recoverer().PlanRecovery(t.Context(), api.RecoveryRequest{Lost: []string{virtualPeer(0)}})
		if err != nil || plan.Exact != 0 {
			t.Errorf("the plan has %d exact buckets and the nodes %+v; error %v", plan.Exact, plan.Nodes, err)
		}
	})
}
