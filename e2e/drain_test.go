package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
)

// pooledClients behave like a connection pool. Before each request they check whether the server
// has closed the connection, and if so they connect to another node.
type pooledClients struct {
	t            testing.TB
	quit         chan struct{}
	wg           sync.WaitGroup
	sent, failed atomic.Int64
	// allowInDoubt accepts "in doubt" replies and counts them in inDoubt. Nodes of the first
	// release cause them, because they drop forwarded requests when they stop.
	allowInDoubt bool
	inDoubt      atomic.Int64
}

// maxSendDelay is the allowed time between checking a connection and sending a request. A node that
// closes a connection waits slightly longer than this for a request in flight.
const maxSendDelay = 75 * time.Millisecond

const clientsPerNode = 4

// startPooledClients starts clientsPerNode clients for each node.
func (c *cluster) startPooledClients(allowInDoubt bool) *pooledClients {
	pool := &pooledClients{t: c.t, quit: make(chan struct{}), allowInDoubt: allowInDoubt}
	addrs := c.endpoints()
	for i := range clientsPerNode * len(addrs) {
		pool.wg.Go(func() {
			for to := i; !pool.isStopped(); to++ {
				if nc, err := net.DialTimeout("tcp", addrs[to%len(addrs)], waitTimeout); err == nil {
					pool.sendRequests(nc, i)
					_ = nc.Close()
				}
			}
		})
	}
	c.t.Cleanup(pool.stop)
	return pool
}

func (pool *pooledClients) isStopped() bool {
	select {
	case <-pool.quit:
		return true
	default:
		return false
	}
}

func (pool *pooledClients) stop() {
	if !pool.isStopped() {
		close(pool.quit)
	}
	pool.wg.Wait()
}

// sendRequests sends requests until the connection is closed or the clients are stopped.
func (pool *pooledClients) sendRequests(nc net.Conn, i int) {
	r := bufio.NewReader(nc)
	for k := 0; !pool.isStopped(); k++ {
		// Check twice, because the first deadline may expire while this process is stalled.
		var checkedAt time.Time
		for _, d := range []time.Duration{time.Duration(20+i%20) * time.Millisecond, time.Millisecond} {
			checkedAt = time.Now()
			_ = nc.SetReadDeadline(checkedAt.Add(d))
			if _, err := r.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
		}
		startTime := time.Now()
		_ = nc.SetDeadline(startTime.Add(waitTimeout))
		request, want := fmt.Sprintf("set visitor%d-%d 0 0 1\r\nx\r\n", i, k), "STORED\r\n"
		if k%2 == 1 {
			request, want = "get nothing\r\n", "END\r\n"
		}
		_, err := nc.Write([]byte(request))
		late := time.Since(checkedAt) > maxSendDelay
		line := ""
		if err == nil {
			line, err = r.ReadString('\n')
		}
		pool.sent.Add(1)
		if err == nil && line == want {
			continue
		}
		if err != nil && late {
			return
		}
		if pool.allowInDoubt && strings.HasPrefix(line, "SERVER_ERROR in doubt") {
			pool.inDoubt.Add(1)
			continue
		}
		if pool.failed.Add(1) == 1 {
			pool.t.Errorf("%q: got %q, %v", request, line, err)
		}
		if err != nil {
			return
		}
	}
}

// startDrainJob starts a job that removes a node, and returns the job's ID once the job is waiting
// for that node's clients to disconnect.
func (c *cluster) startDrainJob(at *member, args ...string) (id int) {
	c.t.Helper()
	c.awaitCLIOutput(at, "clients are connected to node", append([]string{"plan"}, args...)...)
	id = c.startJob(at, args...).ID
	c.awaitCLIOutput(at, "clients to disconnect from drained node", "jobs")
	return id
}

func (c *cluster) awaitJobDone(at *member, id int) {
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
	pool := c.startPooledClients(false)

	id := c.startDrainJob(m[0], "replace", m[3].peer, replacement.peer)
	c.awaitCLIOutput(m[1], "drained, but still has ", "nodes")
	m[3].sendSignal(t, syscall.SIGTERM)
	if code := m[3].awaitExit(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	c.awaitJobDone(m[0], id)
	c.members = []*member{m[0], m[1], m[2], replacement}
	c.awaitStable(4)

	id = c.startDrainJob(m[0], "detach", m[2].peer)
	select {
	case <-m[2].Exited: // Takes a minute
	case <-time.After(time.Minute + waitTimeout):
		t.Fatal("the drained node did not exit")
	}
	if code := m[2].awaitExit(t); code != 0 || !strings.Contains(m[2].output.String(), "was drained and removed from the cluster") {
		t.Errorf("exit code %d: %s", code, m[2].output.tail())
	}
	c.awaitJobDone(m[0], id)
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
