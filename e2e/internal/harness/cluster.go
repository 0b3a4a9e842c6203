package harness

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

// Member is a node or a gateway. A test sets the fields below Process before it starts the member.
type Member struct {
	// Process is the latest process, which may have exited. Before the first start it is nil, or holds
	// only the addresses that the node will use.
	*Process

	Dir           string   // The data directory
	Peer          string   // The peer address; LaunchNode picks one if it is empty
	Program       string   // Empty for the binary under test
	ManualAttach  bool     // Run with --attach manual
	CommandPrefix []string // Runs the node in a network namespace, a cgroup or a tracer, if set
}

// Cluster is a group of nodes. A test sets T and calls GrowTo, or fills Members and starts each of them.
type Cluster struct {
	T                 testing.TB
	Members           []*Member // The nodes; a method's index i refers to this list
	UseDefaultTimeout bool      // In every tier; see TimeoutFlags
	Flags             []string  // For every node that starts from now on
}

// GrowTo starts nodes until there are n, and waits until all are attached.
// An attached node is one to which the cluster assigns buckets.
func (c *Cluster) GrowTo(n int) {
	c.T.Helper()
	for i := len(c.Members); i < n; i++ {
		c.Members = append(c.Members, &Member{Dir: filepath.Join(c.T.TempDir(), "data")})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(n)
}

// StartNode starts the process of node i, and waits until it logs that it serves. It reuses the node's
// addresses, if it has any. join is a peer address; a node that is already a member needs none.
func (c *Cluster) StartNode(i int, join string) {
	c.T.Helper()
	c.LaunchNode(i, join)
	c.Members[i].AwaitLog(c.T, `"msg":"serving"`) // It accepts clients once enough other nodes are up
}

// LaunchNode is like StartNode, but does not wait.
func (c *Cluster) LaunchNode(i int, join string, flags ...string) {
	c.T.Helper()
	m := c.Members[i]
	addr, httpAddr := FreeAddr(c.T), FreeAddr(c.T)
	if m.Process != nil {
		addr, httpAddr = m.Addr, m.HTTPAddr
	}
	if m.Peer == "" {
		m.Peer = FreeAddr(c.T)
	}
	program := m.Program
	if program == "" {
		program = BinaryPath(c.T)
	}
	args := []string{"serve", "--data", m.Dir, "--listen", addr, "--peer", m.Peer, "--http", httpAddr, "--cache", "16MiB", "--log-level", "debug"}
	if join != "" && join != m.Peer {
		args = append(args, "--join", join)
	}
	if m.ManualAttach {
		args = append(args, "--attach", "manual")
	}
	command := append(slices.Clone(m.CommandPrefix), program)
	m.Process = StartProcess(c.T, fmt.Sprint("node ", i+1), command[0], slices.Concat(command[1:], args, c.TimeoutFlags(), c.Flags, flags)...)
	m.Addr, m.HTTPAddr = addr, httpAddr
}

// TimeoutFlags returns the request timeout for a server. In a thorough run or with UseDefaultTimeout, it
// returns no flag. Other runs share the machine or use the race detector, so requests then get more time.
func (c *Cluster) TimeoutFlags() []string {
	if c.UseDefaultTimeout || testenv.IsThorough() {
		return nil
	}
	return []string{LongTimeoutFlag}
}

// NodeList holds the fields of /v1/nodes that the tests use.
type NodeList struct {
	Epoch          int `json:"epoch"`
	Migrating      int `json:"moving"`
	FaultTolerance int `json:"survives"`
	Nodes          []struct {
		State    string `json:"state"`
		Replicas int    `json:"replicas"`
	} `json:"nodes"`
}

// ListNodes returns the cluster's nodes as this node sees them.
func (m *Member) ListNodes() (l NodeList, err error) { return l, m.GetJSON("/v1/nodes", &l) }

// GetJSON decodes the response of one of the node's HTTP endpoints.
func (m *Member) GetJSON(path string, into any) error {
	client := http.Client{Timeout: WaitTimeout}
	resp, err := client.Get("http://" + m.HTTPAddr + path)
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

// AwaitStable waits until all nodes are at the same epoch, see n attached nodes and no migration,
// and report full fault tolerance.
func (c *Cluster) AwaitStable(n int) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprintf("%d nodes are attached", n), func() error {
		epoch := 0
		for i, m := range c.Members {
			l, err := m.ListNodes()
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

// Endpoints returns the memcached address of each member.
func (c *Cluster) Endpoints() (out []string) {
	for _, m := range c.Members {
		out = append(out, m.Addr)
	}
	return out
}

// NewCacheCluster starts a cluster in which "cache:" is a cache, and flush_all clears only caches.
func NewCacheCluster(t *testing.T, nodes int) *Cluster {
	c := &Cluster{T: t, Flags: []string{"--buckets", "16", "--disable-flush-all"}}
	c.GrowTo(nodes)
	c.MustRunCLI(c.Members[0], "namespace", "set", "cache:", "--max-bytes", "10GB", "--evict")
	return c
}

// StartGateway starts a gateway with the given seed addresses and flags, and waits until it serves.
func (c *Cluster) StartGateway(join string, args ...string) *Member {
	c.T.Helper()
	m := &Member{}
	addr, httpAddr := FreeAddr(c.T), FreeAddr(c.T)
	m.Process = StartProcess(c.T, "gateway", BinaryPath(c.T), slices.Concat([]string{"gateway", "--join", join, "--listen", addr, "--http", httpAddr}, c.TimeoutFlags(), args)...)
	m.Addr, m.HTTPAddr = addr, httpAddr
	m.AwaitServing(c.T)
	return m
}

// KillLastNode kills the last member. It returns when the other nodes have noticed, so that no later write
// is in doubt.
func (c *Cluster) KillLastNode() {
	last := len(c.Members) - 1
	c.Members[last].Kill(c.T)
	for _, m := range c.Members[:last] {
		Eventually(c.T, "the killed node is unreachable", func() error {
			if s := c.AwaitStatus(m); s.FaultTolerance == nil || len(s.FaultTolerance.Unreachable) != 1 {
				return ErrNotYet
			}
			return nil
		})
	}
}

// SwitchBinary stops node i gracefully and starts it with another binary.
func (c *Cluster) SwitchBinary(i int, program string) {
	c.T.Helper()
	c.Members[i].StopGracefully(c.T)
	c.Members[i].Program = program
	c.StartNode(i, "")
}

// AwaitLog waits until the node's output contains text.
func (m *Member) AwaitLog(t testing.TB, text string) {
	t.Helper()
	Eventually(t, m.Name+" logs "+strconv.Quote(text), func() error {
		exited := m.HasExited()
		if strings.Contains(m.Output.String(), text) {
			return nil
		}
		if exited {
			t.Fatalf("%s exited with %v:\n%s", m.Name, m.Cmd.ProcessState, m.Output.Tail())
		}
		return ErrNotYet
	})
}

// ExpectNoSlowWarning fails the test if the current process of a member has logged that a node is slow.
func (c *Cluster) ExpectNoSlowWarning() {
	c.T.Helper()
	for _, m := range c.Members {
		for line := range strings.Lines(m.Output.String()) {
			if strings.Contains(line, "a node is slow") {
				c.T.Errorf("%s logged %s", m.Name, line)
				break
			}
		}
	}
}
