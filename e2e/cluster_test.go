package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/internal/test/testenv"
	"unkai/internal/tools/verify"
)

// member is one node of a cluster of real processes.
type member struct {
	*process
	dir, peer     string
	program       string   // Empty for the binary under test
	manualAttach  bool     // Run with --attach manual
	commandPrefix []string // Runs the node in a network namespace, if set
}

// cluster is a group of node processes.
type cluster struct {
	t                 testing.TB
	members           []*member
	useDefaultTimeout bool     // In every tier; see timeoutFlags
	flags             []string // For every node
}

// growTo starts nodes until there are n, and waits until all are attached.
func (c *cluster) growTo(n int) {
	c.t.Helper()
	for i := len(c.members); i < n; i++ {
		c.members = append(c.members, &member{dir: filepath.Join(c.t.TempDir(), "data")})
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(n)
}

// startNode starts the process of node i. It reuses the node's addresses, if it has any.
func (c *cluster) startNode(i int, join string) {
	c.t.Helper()
	c.launchNode(i, join)
	c.members[i].awaitLog(c.t, `"msg":"serving"`) // It accepts clients once enough other nodes are up
}

// launchNode is like startNode, but does not wait.
func (c *cluster) launchNode(i int, join string, flags ...string) {
	c.t.Helper()
	m := c.members[i]
	addr, httpAddr := freeAddr(c.t), freeAddr(c.t)
	if m.process != nil {
		addr, httpAddr = m.addr, m.httpAddr
	}
	if m.peer == "" {
		m.peer = freeAddr(c.t)
	}
	program := m.program
	if program == "" {
		program = binaryPath(c.t)
	}
	args := []string{"serve", "--data", m.dir, "--listen", addr, "--peer", m.peer, "--http", httpAddr, "--cache", "16MiB", "--log-level", "debug"}
	if join != "" && join != m.peer {
		args = append(args, "--join", join)
	}
	if m.manualAttach {
		args = append(args, "--attach", "manual")
	}
	command := append(slices.Clone(m.commandPrefix), program)
	m.process = startProcess(c.t, fmt.Sprint("node ", i+1), command[0], slices.Concat(command[1:], args, c.timeoutFlags(), c.flags, flags)...)
	m.addr, m.httpAddr = addr, httpAddr
}

// timeoutFlags returns no flag in the full tier. The other tiers share the machine, and the race detector
// slows the servers down, so requests then get more time.
func (c *cluster) timeoutFlags() []string {
	if c.useDefaultTimeout || testenv.IsThorough() {
		return nil
	}
	return []string{longTimeoutFlag}
}

// nodeList holds the fields of /v1/nodes that the tests use.
type nodeList struct {
	Epoch          int `json:"epoch"`
	Migrating      int `json:"moving"`
	FaultTolerance int `json:"survives"`
	Nodes          []struct {
		State    string `json:"state"`
		Replicas int    `json:"replicas"`
	} `json:"nodes"`
}

func (m *member) listNodes() (l nodeList, err error) { return l, m.getJSON("/v1/nodes", &l) }

// getJSON decodes the response of one of the node's HTTP endpoints.
func (m *member) getJSON(path string, into any) error {
	client := http.Client{Timeout: waitTimeout}
	resp, err := client.Get("http://" + m.httpAddr + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(string(b))
	}
	if into == nil { // The caller needs only the status code
		return nil
	}
	return json.Unmarshal(b, into)
}

// awaitStable waits until all nodes are at the same epoch, see n attached nodes and no migration,
// and report full fault tolerance.
func (c *cluster) awaitStable(n int) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("%d nodes are attached", n), func() error {
		epoch := 0
		for i, m := range c.members {
			l, err := m.listNodes()
			if err != nil {
				return err
			}
			attached := 0
			for _, node := range l.Nodes {
				if node.State == "attached" && node.Replicas > 0 {
					attached++
				}
			}
			if i == 0 {
				epoch = l.Epoch
			}
			if attached != n || l.Migrating > 0 || l.Epoch != epoch || l.FaultTolerance < (min(n, 3)-1)/2 {
				return fmt.Errorf("node %d reports %+v", i+1, l)
			}
		}
		return nil
	})
}

func (c *cluster) endpoints() (out []string) {
	for _, m := range c.members {
		out = append(out, m.addr)
	}
	return out
}

var keyPrefixCount atomic.Int64

// newKeyPrefix returns an unused key prefix, so that a history starts with absent keys.
func newKeyPrefix() string { return fmt.Sprint("v", keyPrefixCount.Add(1), "-") }

// checkLinearizable runs injectFaults while clients send requests to the endpoints. It fails the
// test if the history is not linearizable or an operation hangs. With a duration of 0, the clients
// run until injectFaults returns.
func (c *cluster) checkLinearizable(duration time.Duration, endpoints []string, injectFaults func()) verify.Report {
	c.t.Helper()
	s := testSeed(c.t)
	done := make(chan struct{})
	var r verify.Report
	var err error
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	go func() {
		defer close(done)
		r, err = verify.Run(ctx, verify.Config{
			Endpoints: endpoints, Duration: cmp.Or(duration, time.Hour), Clients: 12, Prefix: newKeyPrefix(), Seed: s, Timeout: waitTimeout,
		})
	}()
	checkLatency := c.startLatencyProbes(endpoints, done)
	injectFaults()
	if duration == 0 {
		cancel()
	}
	<-done
	checkLatency()
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Logf("%+v", r.Counts)
	if !r.Result.Linearizable {
		c.t.Errorf("the history is not linearizable (check timed out: %v)", r.Result.TimedOut)
	}
	return r
}

// checkKeys checks that every node returns the keys that writeKeys stored.
func (c *cluster) checkKeys(keys int) {
	c.t.Helper()
	for i, m := range c.members {
		c.awaitReady(m)
		conn := connect(c.t, m.process)
		for k := range keys {
			value := fmt.Sprint("value", k)
			conn.expectServed(c.t, fmt.Sprintf("get stays%d\r\n", k), fmt.Sprintf("VALUE stays%d 0 %d\n%s\nEND", k, len(value), value))
		}
		if c.t.Failed() {
			c.t.Fatalf("read through node %d", i+1)
		}
	}
}

func (c *cluster) writeKeys(keys int) {
	c.t.Helper()
	conn := connect(c.t, c.members[0].process)
	for k := range keys {
		value := fmt.Sprint("value", k)
		conn.expectServed(c.t, fmt.Sprintf("set stays%d 0 0 %d\r\n%s\r\n", k, len(value), value), "STORED")
	}
}

// One node is killed and restarted, another is paused, and a fourth joins. Operations stay
// linearizable and no data is lost.
func TestClusterUnderFaults(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	c.writeKeys(100)
	step := testenv.ByTier(time.Second, 2*time.Second)
	c.checkLinearizable(6*step, c.endpoints(), func() {
		pause(step)
		c.members[1].kill(t)
		pause(step)
		c.startNode(1, "")
		pause(step)
		c.members[2].sendSignal(t, syscall.SIGSTOP)
		pause(2 * time.Second) // long enough for the others to declare it dead
		c.members[2].sendSignal(t, syscall.SIGCONT)
	})
	c.awaitStable(3)
	c.checkLinearizable(testenv.ByTier(0, 8*time.Second), c.endpoints(), func() {
		pause(time.Second)
		c.growTo(4)
	})
	c.checkKeys(100)
}

// From one second after a node is killed, no request to the other nodes fails.
func TestNoRequestFailsAfterFailover(t *testing.T) {
	requireIdleMachine(t)
	c := &cluster{t: t, useDefaultTimeout: true}
	c.growTo(3)
	mustSucceed(t, "requests after the failover", func() error {
		c.members[0].kill(t)
		pause(time.Second)
		r := c.checkLinearizable(4*time.Second, c.endpoints()[1:], func() {})
		if r.NotApplied+r.InDoubt > 0 {
			return fmt.Errorf("%d not applied and %d in doubt; last error: %w", r.NotApplied, r.InDoubt, r.LastErr)
		}
		return nil
	})
}

// Acknowledged writes survive when all nodes are killed and restart at new addresses.
func TestAllNodesRestartAtNewAddresses(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	c.writeKeys(200)
	for _, m := range c.members {
		m.kill(t)
	}
	for i, m := range c.members {
		m.peer, m.process = "", nil
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(3)
	c.checkKeys(200)
}

// pause lets faults and load continue for a duration. To wait for a condition, use eventually.
func pause(d time.Duration) { time.Sleep(d) }
