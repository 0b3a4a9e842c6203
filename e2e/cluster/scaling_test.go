package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// runJobWithKill starts a job and kills victim when only some buckets have migrated. It then
// restarts victim and waits for the job to finish.
func runJobWithKill(c *harness.Cluster, node, victim *harness.Member, args ...string) {
	c.T.Helper()
	job := startJob(c, node, args...)
	harness.Eventually(c.T, "the job has migrated a bucket", func() error {
		j, err := c.ListJobs(node)
		if err == nil && (j.Running == nil || j.Running.Migrated.Buckets == 0) {
			err = fmt.Errorf("running job: %+v", j.Running)
		}
		for _, e := range j.Ended {
			if e.ID == job.ID {
				c.T.Fatalf("the job ended too early: %+v", e)
			}
		}
		return err
	})
	victim.Kill(c.T)
	harness.Pause(time.Second)
	for i, m := range c.Members {
		if m == victim {
			c.StartNode(i, "")
		}
	}
	harness.Eventually(c.T, "the job ends", func() error {
		j, err := c.ListJobs(node)
		if err != nil {
			return err
		}
		for _, e := range j.Ended {
			if e.ID != job.ID {
				continue
			}
			if e.State != api.JobDone || e.Migrated.Replicas != e.Planned.Replicas {
				c.T.Errorf("%+v", e)
			}
			return nil
		}
		return fmt.Errorf("running job: %v", j.Running)
	})
}

// checkBalanced checks that each of n nodes has an equal share of the replicas, within 5%.
func checkBalanced(c *harness.Cluster, n int) {
	c.T.Helper()
	l, err := c.Members[0].ListNodes()
	if err != nil {
		c.T.Fatal(err)
	}
	total := 0
	for _, node := range l.Nodes {
		total += node.Replicas
	}
	for i, node := range l.Nodes {
		if share := float64(node.Replicas) * float64(n) / float64(total); share < 0.95 || share > 1.05 {
			c.T.Errorf("of %d nodes, number %d has %.3f of its share", n, i+1, share)
		}
	}
}

// A cluster grows from 3 nodes to 6 (4 outside the full tier) and shrinks back, with load on all
// nodes. A node is killed during each migration. Operations stay linearizable, no data is lost, and
// the replicas are balanced after each step.
func TestGrowAndShrinkUnderKills(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	maxNodes, duration := 6, 8*time.Second
	if !testenv.IsThorough() {
		maxNodes, duration = 4, 6*time.Second
	}
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	c.WriteKeys(600)
	first := c.Members[0]
	c.ChangeCluster(first, "job", "throttle", "3k")
	for i := 3; i < maxNodes; i++ {
		c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), ManualAttach: true})
		c.StartNode(i, first.Peer)
	}
	m := c.Members
	attach := []string{"attach"}
	for _, joiner := range m[3:] {
		attach = append(attach, joiner.Peer)
	}
	c.CheckLinearizable(duration, c.Endpoints(), func() { runJobWithKill(c, first, first, attach...) }) // Kill the node that received the command
	c.AwaitStable(maxNodes)
	checkBalanced(c, maxNodes)
	for _, victim := range []*harness.Member{m[maxNodes-1], m[2], m[1]}[:maxNodes-3] { // Kill both leaving and remaining nodes
		n := len(c.Members)
		leaver := c.Members[n-1]
		// The leaving node stays up until its clients have finished.
		c.CheckLinearizable(duration, c.Endpoints(), func() { runJobWithKill(c, first, victim, "detach", leaver.Peer) })
		// The job may finish while the leaving node is down. That node then learns of its removal
		// when it restarts.
		code, out := leaver.AwaitExit(t), leaver.Output.String()
		drained := code == 0 && strings.Contains(out, "was drained and removed from the cluster")
		late := leaver == victim && code == 6 && strings.Contains(out, "the node was removed from the cluster; to rejoin")
		if !drained && !late {
			t.Errorf("node %d exited with code %d", n, code)
		}
		c.Members = c.Members[:n-1]
		c.AwaitStable(n - 1)
		checkBalanced(c, n-1)
	}
	c.CheckKeys(600)
	if out := c.MustRunCLI(first, "jobs"); strings.Count(out, "done") < maxNodes-2 {
		t.Error(out)
	}
}

// startJob waits until the cluster accepts changes, and then runs a command that starts a job.
func startJob(c *harness.Cluster, node *harness.Member, args ...string) (job api.Job) {
	c.T.Helper()
	out := c.ChangeCluster(node, append(args, "--yes", "--json")...)
	if err := json.Unmarshal([]byte(out), &job); err != nil {
		c.T.Fatalf("%v: %s", err, out)
	}
	return job
}
