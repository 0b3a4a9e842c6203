package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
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

func newCacheCluster(t *testing.T, nodes int) *cluster {
	c := &cluster{t: t, flags: []string{"--buckets", "16", "--flush-prefix", "cache:", "--disable-flush-all"}}
	c.growTo(nodes)
	c.mustRunCLI(c.members[0], "namespace", "set", "cache:", "--max-bytes", "10GB", "--evict")
	return c
}

// startGateway starts a gateway with the given seed addresses and flags, and waits until it serves.
func (c *cluster) startGateway(join string, args ...string) *member {
	c.t.Helper()
	m := &member{}
	addr, httpAddr := freeAddr(c.t), freeAddr(c.t)
	m.process = startProcess(c.t, "gateway", binaryPath(c.t), slices.Concat([]string{"gateway", "--join", join, "--listen", addr, "--http", httpAddr}, c.timeoutFlags(), args)...)
	m.addr, m.httpAddr = addr, httpAddr
	m.awaitServing(c.t)
	return m
}

// killLastNode returns when the other nodes have noticed, so that no later write is in doubt.
func (c *cluster) killLastNode() {
	last := len(c.members) - 1
	c.members[last].kill(c.t)
	for _, m := range c.members[:last] {
		eventually(c.t, "the killed node is unreachable", func() error {
			if s := c.awaitStatus(m); s.FaultTolerance == nil || len(s.FaultTolerance.Unreachable) != 1 {
				return errNotYet
			}
			return nil
		})
	}
}

// switchBinary stops node i gracefully and starts it with another binary.
func (c *cluster) switchBinary(i int, program string) {
	c.t.Helper()
	c.members[i].stopGracefully(c.t)
	c.members[i].program = program
	c.startNode(i, "")
}

// awaitLog waits until the node's output contains text.
func (m *member) awaitLog(t testing.TB, text string) {
	t.Helper()
	eventually(t, m.name+" logs "+strconv.Quote(text), func() error {
		exited := m.HasExited()
		if strings.Contains(m.output.String(), text) {
			return nil
		}
		if exited {
			t.Fatalf("%s exited with %v:\n%s", m.name, m.Cmd.ProcessState, m.output.tail())
		}
		return errNotYet
	})
}

// expectNoSlowWarning checks the logs of the members' current processes.
func (c *cluster) expectNoSlowWarning() {
	c.t.Helper()
	for _, m := range c.members {
		for line := range strings.Lines(m.output.String()) {
			if strings.Contains(line, "a node is slow") {
				c.t.Errorf("%s logged %s", m.name, line)
				break
			}
		}
	}
}
