package e2e

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// awaitAutoReplace waits until an automatic job of the given kind has removed the dead node.
func awaitAutoReplace(c *cluster, kind, dead string) {
	c.t.Helper()
	node := c.members[0]
	eventually(c.t, "the dead node is replaced", func() error {
		j, err := c.listJobs(node)
		if err != nil {
			return err
		}
		for _, e := range j.Ended {
			if e.Kind == kind && e.Auto && e.State == api.JobDone && e.Nodes[0] == dead {
				return nil
			}
		}
		out, _ := c.runCLI(node, "status") // Fails while some keys lack a quorum
		return fmt.Errorf("%+v\n%s", j, out)
	})
	c.awaitStable(len(c.members))
}

// A node is killed permanently under load. A new node replaces it, because fewer than N nodes
// remain. In the full tier, the cluster then grows and its leader is killed. A new leader detaches
// the dead node and redistributes its buckets.
func TestDeadNodesAreReplacedAutomatically(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	c.writeKeys(300)
	c.changeCluster(c.members[0], "auto-replace", "30s")
	victim := c.members[2]
	dead := c.awaitStatus(victim).Node
	c.checkLinearizable(8*time.Second, c.endpoints()[:2], func() {
		pause(time.Second)
		victim.kill(t)
		c.members[2] = &member{dir: filepath.Join(t.TempDir(), "data")}
		c.startNode(2, c.members[0].peer)
	})
	awaitAutoReplace(c, "replace", dead)
	c.checkKeys(300)
	if !testenv.IsThorough() {
		return
	}
	c.growTo(4)
	eventually(t, "a manager is the leader", func() error {
		for i, m := range c.members {
			if s := c.awaitStatus(m); s.Manager != nil && s.Manager.IsLeader {
				victim, dead = m, s.Node
				c.members = append(c.members[:i:i], c.members[i+1:]...)
				return nil
			}
		}
		return fmt.Errorf("no leader")
	})
	c.checkLinearizable(8*time.Second, c.endpoints(), func() {
		pause(time.Second)
		victim.kill(t)
	})
	awaitAutoReplace(c, "detach", dead)
	c.checkKeys(300)
}
