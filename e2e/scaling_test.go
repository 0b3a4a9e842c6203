package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// runCLI runs an unkai command against a node and returns its output.
func (c *cluster) runCLI(node *member, args ...string) (string, error) {
	program := binaryPath(c.t)
	out, err := exec.Command(program, append(args, "--http", node.httpAddr)...).CombinedOutput()
	return string(out), err
}

// mustRunCLI is like runCLI, for a command that must succeed.
func (c *cluster) mustRunCLI(node *member, args ...string) (out string) {
	c.t.Helper()
	mustSucceed(c.t, "unkai "+strings.Join(args, " "), func() (err error) {
		if out, err = c.runCLI(node, args...); err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return err
	})
	return out
}

// awaitCLIOutput reruns a command until its output contains want.
func (c *cluster) awaitCLIOutput(node *member, want string, args ...string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("unkai %s prints %q", strings.Join(args, " "), want), func() error {
		out, err := c.runCLI(node, args...)
		if err != nil || !strings.Contains(out, want) {
			return fmt.Errorf("%w: %s", cmp.Or(err, errNotYet), out)
		}
		return nil
	})
}

func (c *cluster) listJobs(node *member) (j api.JobList, err error) {
	out, err := c.runCLI(node, "jobs", "--json")
	if err != nil {
		return j, fmt.Errorf("%w: %s", err, out)
	}
	return j, json.Unmarshal([]byte(out), &j)
}

// runJobWithKill starts a job and kills victim when only some buckets have migrated. It then
// restarts victim and waits for the job to finish.
func (c *cluster) runJobWithKill(node, victim *member, args ...string) {
	c.t.Helper()
	job := c.startJob(node, args...)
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
func (c *cluster) checkBalanced(n int) {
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
	c.checkLinearizable(duration, c.endpoints(), func() { c.runJobWithKill(first, first, attach...) }) // Kill the node that received the command
	c.awaitStable(maxNodes)
	c.checkBalanced(maxNodes)
	for _, victim := range []*member{m[maxNodes-1], m[2], m[1]}[:maxNodes-3] { // Kill both leaving and remaining nodes
		n := len(c.members)
		leaver := c.members[n-1]
		// The leaving node stays up until its clients have finished.
		c.checkLinearizable(duration, c.endpoints(), func() { c.runJobWithKill(first, victim, "detach", leaver.peer) })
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
		c.checkBalanced(n - 1)
	}
	c.checkKeys(600)
	if out := c.mustRunCLI(first, "jobs"); strings.Count(out, "done") < maxNodes-2 {
		t.Error(out)
	}
}
