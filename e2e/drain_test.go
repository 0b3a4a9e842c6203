package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
)

// startDrainJob starts a job that removes a node, and returns the job's ID once the job is waiting
// for that node's clients to disconnect.
func startDrainJob(c *cluster, at *member, args ...string) (id int) {
	c.t.Helper()
	c.awaitCLIOutput(at, "clients are connected to node", append([]string{"plan"}, args...)...)
	id = startJob(c, at, args...).ID
	c.awaitCLIOutput(at, "clients to disconnect from drained node", "jobs")
	return id
}

func awaitJobDone(c *cluster, at *member, id int) {
	c.t.Helper()
	eventually(c.t, "the job ends", func() error {
		j, err := c.listJobs(at)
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
	requireIdleMachine(t)
	c := &cluster{t: t}
	c.growTo(4)
	c.writeKeys(200)
	replacement := &member{dir: filepath.Join(t.TempDir(), "data"), manualAttach: true}
	c.members = append(c.members, replacement)
	c.startNode(4, c.members[0].peer)
	m := c.members
	pool := startPooledClients(c, false)

	id := startDrainJob(c, m[0], "replace", m[3].peer, replacement.peer)
	c.awaitCLIOutput(m[1], "drained, but still has ", "nodes")
	m[3].sendSignal(t, syscall.SIGTERM)
	if code := m[3].awaitExit(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	awaitJobDone(c, m[0], id)
	c.members = []*member{m[0], m[1], m[2], replacement}
	c.awaitStable(4)

	id = startDrainJob(c, m[0], "detach", m[2].peer)
	select {
	case <-m[2].Exited: // Takes a minute
	case <-time.After(time.Minute + waitTimeout):
		t.Fatal("the drained node did not exit")
	}
	if code := m[2].awaitExit(t); code != 0 || !strings.Contains(m[2].output.String(), "was drained and removed from the cluster") {
		t.Errorf("exit code %d: %s", code, m[2].output.tail())
	}
	awaitJobDone(c, m[0], id)
	pool.stop()
	if n := pool.failed.Load(); n > 0 {
		t.Errorf("%d operations of %d failed", n, pool.sent.Load())
	}
	t.Logf("%d operations", pool.sent.Load())
	c.members = []*member{m[0], m[1], replacement}
	c.awaitStable(3)
	c.checkKeys(200)

	c.members = []*member{m[2]}
	program := binaryPath(t)
	restarted := startProcess(t, "the drained node", program, "serve", "--data", m[2].dir, "--listen", freeAddr(t), "--peer", m[2].peer, "--http", "off", "--cache", "16MiB")
	if code := restarted.awaitExit(t); code != 6 {
		t.Errorf("exit code %d after a restart, want 6: %s", code, restarted.output.tail())
	}
}
