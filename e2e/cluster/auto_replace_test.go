package cluster

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// awaitAutoReplace waits until an automatic job of the given kind has removed the dead node.
func awaitAutoReplace(c *harness.Cluster, kind, dead string) {
	c.T.Helper()
	node := c.Members[0]
	harness.Eventually(c.T, "the dead node is replaced", func() error {
		j, err := c.ListJobs(node)
		if err != nil {
			return err
		}
		for _, e := range j.Ended {
			if e.Kind == kind && e.Auto && e.State == api.JobDone && e.Nodes[0] == dead {
				return nil
			}
		}
		out, _ := c.RunCLI(node, "status") // Fails while some keys lack a quorum
		return fmt.Errorf("%+v\n%s", j, out)
	})
	c.AwaitStable(len(c.Members))
}

// A node is killed permanently under load. A new node replaces it, because fewer than N nodes
// remain. In the full tier, the cluster then grows and its leader is killed. A new leader detaches
// the dead node and redistributes its buckets.
func TestDeadNodesAreReplacedAutomatically(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	c.WriteKeys(300)
	c.ChangeCluster(c.Members[0], "auto-replace", "30s")
	victim := c.Members[2]
	dead := c.AwaitStatus(victim).Node
	c.CheckLinearizable(8*time.Second, c.Endpoints()[:2], func() {
		harness.Pause(time.Second)
		victim.Kill(t)
		c.Members[2] = &harness.Member{Dir: filepath.Join(t.TempDir(), "data")}
		c.StartNode(2, c.Members[0].Peer)
	})
	awaitAutoReplace(c, "replace", dead)
	c.CheckKeys(300)
	if !testenv.IsThorough() {
		return
	}
	c.GrowTo(4)
	harness.Eventually(t, "a manager is the leader", func() error {
		for i, m := range c.Members {
			if s := c.AwaitStatus(m); s.Manager != nil && s.Manager.IsLeader {
				victim, dead = m, s.Node
				c.Members = append(c.Members[:i:i], c.Members[i+1:]...)
				return nil
			}
		}
		return fmt.Errorf("no leader")
	})
	c.CheckLinearizable(8*time.Second, c.Endpoints(), func() {
		harness.Pause(time.Second)
		victim.Kill(t)
	})
	awaitAutoReplace(c, "detach", dead)
	c.CheckKeys(300)
}
