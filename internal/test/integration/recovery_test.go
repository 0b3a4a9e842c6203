package integration_test

import (
	"errors"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/cluster/recovery"
	"unkai/internal/node"
)

// The newest snapshot wins, also for keys whose tombstones it has purged, however the nodes start.
func TestMismatchedSnapshotsAreMerged(t *testing.T) {
	t.Parallel()
	for name, restore := range map[string]func(c *virtualCluster){
		"together":                 func(c *virtualCluster) { c.startRestored(0, 1, 2) },
		"newest late":              func(c *virtualCluster) { c.startRestored(0, 1).startRestored(2) },
		"oldest late":              func(c *virtualCluster) { c.startRestored(2, 1).startRestored(0) },
		"one at a time":            func(c *virtualCluster) { c.startRestored(0).startRestored(1).startRestored(2) },
		"newest late without flag": func(c *virtualCluster) { c.startRestored(0, 1).start(2, false) },
		"by command": func(c *virtualCluster) {
			for _, i := range []int{0, 2, 1} {
				c.start(i, false)
				c.settle()
			}
			c.startRecovery(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				c := newVirtualCluster(t, node.StoreDisk, 3)
				oldest := c.snapshot(0)
				c.write(0, 0, 10, "")
				older := c.snapshot(1)
				c.write(0, 10, 20, "")
				large := strings.Repeat("new", 200<<10) // A page holds one such record
				c.write(0, 30, 50, "new")
				c.write(0, 50, 53, large)
				if n := c.nodes[2].Status().Store.Tombstones; n > 0 {
					t.Fatalf("%d tombstones are not purged", n)
				}
				c.stop(0, 1, 2)
				c.dirs[0], c.dirs[1] = oldest, older
				restore(c)
				c.settle()
				awaitSettled(t, 3, c.nodes...)
				c.stop(2)
				c.expect(0, 0, 20, "")
				c.expect(0, 20, 30, "old")
				c.expect(0, 30, 50, "new")
				c.expect(0, 50, 53, large)
				if c.nodes[0].Status().DataLoss == nil {
					t.Error("no bucket is suspect")
				}
			})
		})
	}
}

// A node that keeps --restored in its configuration can still be restarted in a running cluster.
func TestRestoredIsIgnoredInRunningCluster(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(1)
		c.startRestored(1).expect(1, 0, 40, "old")
		if n := c.nodes[1].Status().Recoveries; n != 0 {
			t.Errorf("%d recoveries have run", n)
		}
	})
}

func TestRecoveryKeepsMemoryStore(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreMemory, 3)
		c.stop(0, 1)
		c.settle()
		c.startRecovery(2, 0, 1)
		c.settle()
		c.expect(2, 0, 40, "old")
	})
}

func TestSurvivorIsLostDuringRecovery(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(0)
		c.settle()
		c.startRecovery(2, 0)
		c.stop(1)
		c.settle()
		if state := c.nodes[2].Status().State; !strings.Contains(state, "add it to --lost") {
			t.Fatalf("the state is %q", state)
		}
		c.startRecovery(2, 0, 1)
		c.settle()
		c.expect(2, 0, 40, "old")
	})
}

// A node that was replaced while it was down keeps its buckets while their new replicas are down.
// A recovery uses those copies.
func TestFormerReplicaKeepsLastCopy(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(2)
		if _, err := c.nodes[0].Operator().StartJob(t.Context(), api.JobRequest{Kind: "detach", Nodes: []string{virtualPeer(2)}, Force: true}); err != nil {
			t.Fatal(err)
		}
		c.settle()
		c.stop(0, 1)
		copyFiles(t, c.dirs[0], c.dirs[2], "topology", true) // It had just received the change
		c.start(2, false)
		c.settle()
		c.startRecovery(2, 0, 1)
		c.settle()
		c.expect(2, 0, 40, "old")
	})
}

// An old snapshot never overrides intact directories, whether its node starts alone or with a majority.
func TestSnapshotsKeepNewerTopology(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		first, second := c.snapshot(0), c.snapshot(1)
		setNamespace(t, c.nodes[2], api.NamespaceRequest{Action: "set", Prefix: "later:", R: 1, W: 1})
		c.stop(0, 1, 2)
		c.dirs[0], c.dirs[1] = first, second
		if !c.startRestored(0).nodes[0].IsWaiting() {
			t.Fatal("a minority has restored the cluster")
		}
		if state := c.startRestored(1).startRestored(2).nodes[2].Status().State; !strings.Contains(state, "has a newer topology") {
			t.Errorf("the late node's state is %q", state)
		}
	})
}

func TestRestoredDoesNotBypassFence(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(0, 1)
		c.settle()
		c.startRecovery(2, 0, 1)
		c.settle()
		for _, n := range c.startRestored(0, 1).nodes[:2] {
			if !errors.Is(n.Err(), recovery.ErrFenced) {
				t.Errorf("a lost node has the error %v", n.Err())
			}
		}
	})
}
