package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// runJobWithKill starts a job and kills victim when only some buckets have migrated. It then
// restarts victim and waits for the job to finish.
func runJobWithKill(c *cluster, node, victim *member, args ...string) {
	c.t.Helper()
	job := startJob(c, node, args...)
	eventually(c.t, "the job has migrated a bucket", func() error {
		j, err := c.listJobs(node)
		if err == nil && (j.Running == nil || j.Running.Migrated.Buckets == 0) {
			err = fmt.Errorf("running job: %+v", j.Running)
		}
		for _, e := range j.Ended {
			if e.ID == job.ID {
				c.t.Fatalf("the job ended too early: %+v", e)
			}
		}
		return err
	})
	victim.kill(c.t)
	pause(time.Second)
	for i, m := range c.members {
		if m == victim {
			c.startNode(i, "")
		}
	}
	eventually(c.t, "the job ends", func() error {
		j, err := c.listJobs(node)
		if err != nil {
			return err
		}
		for _, e := range j.Ended {
			if e.ID != job.ID {
				continue
			}
			if e.State != api.JobDone || e.Migrated.Replicas != e.Planned.Replicas {
				c.t.Errorf("%+v", e)
			}
			return nil
		}
		return fmt.Errorf("running job: %v", j.Running)
	})
}

// checkBalanced checks that each of n nodes has an equal share of the replicas, within 5%.
func checkBalanced(c *cluster, n int) {
	c.t.Helper()
	l, err := c.members[0].listNodes()
	if err != nil {
		c.t.Fatal(err)
	}
	total := 0
	for _, node := range l.Nodes {
		total += node.Replicas
	}
	for i, node := range l.Nodes {
		if share := float64(node.Replicas) * float64(n) / float64(total); share < 0.95 || share > 1.05 {
			c.t.Errorf("of %d nodes, number %d has %.3f of its share", n, i+1, share)
		}
	}
}

// A cluster grows from 3 nodes to 6 (4 outside the full tier) and shrinks back, with load on all
// nodes. A node is killed during each migration. Operations stay linearizable, no data is lost, and
// the replicas are balanced after each step.
func TestGrowAndShrinkUnderKills(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	maxNodes, duration := 6, 8*time.Second
	if !testenv.IsThorough() {
		maxNodes, duration = 4, 6*time.Second
	}
	c := &cluster{t: t}
	c.growTo(3)
	c.writeKeys(600)
	first := c.members[0]
	c.changeCluster(first, "job", "throttle", "3k")
	for i := 3; i < maxNodes; i++ {
		c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), manualAttach: true})
		c.startNode(i, first.peer)
	}
	m := c.members
	attach := []string{"attach"}
	for _, joiner := range m[3:] {
		attach = append(attach, joiner.peer)
	}
	c.checkLinearizable(duration, c.endpoints(), func() { runJobWithKill(c, first, first, attach...) }) // Kill the node that received the command
	c.awaitStable(maxNodes)
	checkBalanced(c, maxNodes)
	for _, victim := range []*member{m[maxNodes-1], m[2], m[1]}[:maxNodes-3] { // Kill both leaving and remaining nodes
		n := len(c.members)
		leaver := c.members[n-1]
		// The leaving node stays up until its clients have finished.
		c.checkLinearizable(duration, c.endpoints(), func() { runJobWithKill(c, first, victim, "detach", leaver.peer) })
		// The job may finish while the leaving node is down. That node then learns of its removal
		// when it restarts.
		code, out := leaver.awaitExit(t), leaver.output.String()
		drained := code == 0 && strings.Contains(out, "was drained and removed from the cluster")
		late := leaver == victim && code == 6 && strings.Contains(out, "the node was removed from the cluster; to rejoin")
		if !drained && !late {
			t.Errorf("node %d exited with code %d", n, code)
		}
		c.members = c.members[:n-1]
		c.awaitStable(n - 1)
		checkBalanced(c, n-1)
	}
	c.checkKeys(600)
	if out := c.mustRunCLI(first, "jobs"); strings.Count(out, "done") < maxNodes-2 {
		t.Error(out)
	}
}

// startJob waits until the cluster accepts changes, and then runs a command that starts a job.
func startJob(c *cluster, node *member, args ...string) (job api.Job) {
	c.t.Helper()
	out := c.changeCluster(node, append(args, "--yes", "--json")...)
	if err := json.Unmarshal([]byte(out), &job); err != nil {
		c.t.Fatalf("%v: %s", err, out)
	}
	return job
}
