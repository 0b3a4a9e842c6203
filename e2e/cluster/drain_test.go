package cluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/workload"
	"unkai/internal/api"
)

// startDrainJob starts a job that removes a node, and returns the job's ID once the job is waiting
// for that node's clients to disconnect.
func startDrainJob(c *harness.Cluster, at *harness.Member, args ...string) (id int) {
	c.T.Helper()
	c.AwaitCLIOutput(at, "clients are connected to node", append([]string{"plan"}, args...)...)
	id = startJob(c, at, args...).ID
	c.AwaitCLIOutput(at, "clients to disconnect from drained node", "jobs")
	return id
}

func awaitJobDone(c *harness.Cluster, at *harness.Member, id int) {
	c.T.Helper()
	harness.Eventually(c.T, "the job ends", func() error {
		j, err := c.ListJobs(at)
		if err != nil {
			return err
		}
		for _, e := range j.Ended {
			if e.ID == id && e.State == api.JobDone {
				return nil
			}
		}
		return fmt.Errorf("%+v", j.Running)
	})
}

// One node is replaced and another is detached under load. Both keep serving until their
// connections are closed, and no operation fails. The test stops the first as soon as it is
// drained. The second exits automatically, although its clients stay connected.
func TestDrainFailsNoRequest(t *testing.T) {
	harness.RequireIdleMachine(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(4)
	c.WriteKeys(200)
	replacement := &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), ManualAttach: true}
	c.Members = append(c.Members, replacement)
	c.StartNode(4, c.Members[0].Peer)
	m := c.Members
	pool := workload.StartPooledClients(c)

	id := startDrainJob(c, m[0], "replace", m[3].Peer, replacement.Peer)
	c.AwaitCLIOutput(m[1], "drained, but still has ", "nodes")
	m[3].SendSignal(t, syscall.SIGTERM)
	if code := m[3].AwaitExit(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	awaitJobDone(c, m[0], id)
	c.Members = []*harness.Member{m[0], m[1], m[2], replacement}
	c.AwaitStable(4)

	id = startDrainJob(c, m[0], "detach", m[2].Peer)
	select {
	case <-m[2].Exited: // Takes a minute
	case <-time.After(time.Minute + harness.WaitTimeout):
		t.Fatal("the drained node did not exit")
	}
	if code := m[2].AwaitExit(t); code != 0 || !strings.Contains(m[2].Output.String(), "was drained and removed from the cluster") {
		t.Errorf("exit code %d: %s", code, m[2].Output.Tail())
	}
	awaitJobDone(c, m[0], id)
	pool.Stop()
	if n := pool.Failed.Load(); n > 0 {
		t.Errorf("%d operations of %d failed", n, pool.Sent.Load())
	}
	t.Logf("%d operations", pool.Sent.Load())
	c.Members = []*harness.Member{m[0], m[1], replacement}
	c.AwaitStable(3)
	c.CheckKeys(200)

	c.Members = []*harness.Member{m[2]}
	program := harness.BinaryPath(t)
	restarted := harness.StartProcess(t, "the drained node", program, "serve", "--data", m[2].Dir, "--listen", harness.FreeAddr(t), "--peer", m[2].Peer, "--http", "off", "--cache", "16MiB")
	if code := restarted.AwaitExit(t); code != 6 {
		t.Errorf("exit code %d after a restart, want 6: %s", code, restarted.Output.Tail())
	}
}
