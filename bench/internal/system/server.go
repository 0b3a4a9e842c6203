// Package system starts Unkai and the stores that it is compared with, connects their usual Go
// clients, and measures their processes. It runs only on Linux.
package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/bench/internal/load"
	"unkai/internal/base/child"
	"unkai/internal/base/wait"
)

// Kind describes how to find and start one product.
type Kind struct {
	Program string // Name of the executable
	Package string // If not empty, the program is built from this Go package
	Install string // A command that installs the program
	Evicts  bool   // Measure tolerates missing keys and failed requests

	sharesConns bool // One client serves many goroutines
	start       func(context.Context, *Server) error
	connect     connectFunc
	findLeader  func(context.Context, *Server) (int, error) // nil if there is no leader
}

type connectFunc func(ctx context.Context, s *Server, node int) (load.Client, error)

// Config describes a system under test.
type Config struct {
	Name  string
	Kind  *Kind
	Path  string  // Path of the executable
	Nodes int     // Number of data nodes; the default is 1
	Cores float64 // CPU quota of each node after LimitCPU
	// QuotaPeriod is the period of that quota, and Threads is GOMAXPROCS under it. 0 selects the defaults.
	QuotaPeriod time.Duration
	Threads     int
	MemoryLimit int64 // Of each process and its page cache, in bytes; 0 means none
	// Failover selects short timeouts, and gives Valkey sentinels. Otherwise a stalled disk shows up
	// as latency instead of errors.
	Failover bool
	Timeout  time.Duration // Of the clients, if not 0; the servers then keep their defaults
	// OwnConns gives each client of etcd or NATS its own connection. By default they share one for
	// each node, as their authors recommend.
	OwnConns bool
	Hosts    []Host   // One for each node; by default all nodes listen on loopback
	Disks    []string // If set, a directory for the data of each node
	Args     []string // Additional flags for the data nodes
	// SyncDelay is added to each fsync of the servers, as on a network disk.
	SyncDelay time.Duration
	// Reconnects makes a memcached client open a connection for each request.
	Reconnects bool
}

func (c Config) String() string { return c.Name }

// FailoverTimeout limits a request if Config.Failover is set.
const FailoverTimeout = 2500 * time.Millisecond

// cacheMiB is the size of the read cache of each disk store.
const cacheMiB = 256

// Server is a system under test. It is not safe for concurrent use.
type Server struct {
	Config
	Dir   string           // Holds all data and logs
	Procs []*child.Process // The data nodes come first, in order
	Addrs []string         // Client address of each node
	Admin []string         // Address of each node's HTTP API (Unkai) or sentinel (Valkey)

	peers   []string      // Address of each node for the other nodes
	clients []load.Client // Client i uses node i % Nodes
	gateway []string      // The addresses of UnkaiGateway, by wire.Protocol
	redis   []string      // The Redis address of each node of UnkaiAllPorts and UnkaiGateway
	closers []func()
	cgroups []string

	// After UseGoClient(ctx, true), all goroutines share one instance of Unkai's own client.
	goClient     load.Client
	usesGoClient bool
}

// Start starts the processes and waits until each node serves a get. The caller must call Kill,
// even after an error. It may then call Start again.
func (s *Server) Start(ctx context.Context) error {
	s.Nodes = max(s.Nodes, 1)
	addrs, err := s.chooseAddrs()
	if err != nil {
		return err
	}
	if s.Addrs == nil {
		s.Addrs, s.Admin, s.peers = addrs[:s.Nodes], addrs[s.Nodes:2*s.Nodes], addrs[2*s.Nodes:3*s.Nodes]
		s.redis = addrs[3*s.Nodes:]
	}
	if err := s.Kind.start(ctx, s); err != nil {
		return err
	}
	return s.waitForNodes(ctx, "each node serves", func(ctx context.Context, node int) error {
		clients, err := s.Connect(ctx, node+1)
		if err != nil {
			return err
		}
		if _, err := clients[node](ctx, load.Request{}, "absent", nil); !errors.Is(err, load.ErrMiss) {
			return err
		}
		return nil
	})
}

// Kill closes the clients and kills the processes.
func (s *Server) Kill() (err error) {
	for _, closeClient := range slices.Backward(s.closers) {
		closeClient()
	}
	for _, p := range s.Procs {
		err = errors.Join(err, p.Kill())
	}
	for _, dir := range s.cgroups {
		err = errors.Join(err, removeCgroup(dir))
	}
	*s = Server{Config: s.Config, Dir: s.Dir, Addrs: s.Addrs, Admin: s.Admin, peers: s.peers, redis: s.redis}
	return err
}

// Connect returns n clients, of which client i uses node i % Nodes. Later calls reuse them. The clients of
// Valkey use its primary instead, and those of UnkaiGateway use the gateway.
func (s *Server) Connect(ctx context.Context, n int) ([]load.Client, error) {
	if s.usesGoClient {
		return slices.Repeat([]load.Client{s.goClient}, n), nil
	}
	for i := len(s.clients); i < n; i++ {
		if i >= s.Nodes && s.Kind.sharesConns && !s.OwnConns {
			s.clients = append(s.clients, s.clients[i%s.Nodes])
			continue
		}
		c, err := s.Kind.connect(ctx, s, i%s.Nodes)
		if err != nil {
			return nil, fmt.Errorf("connect to node %d: %w", i%s.Nodes+1, err)
		}
		s.clients = append(s.clients, c)
	}
	return s.clients[:n], nil
}

// FindLeader returns the node that handles all writes, or -1 if the system has no such role.
func (s *Server) FindLeader(ctx context.Context) (int, error) {
	if s.Kind.findLeader == nil {
		return -1, nil
	}
	return s.Kind.findLeader(ctx, s)
}

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+[\w.+-]*`)

// Version returns the program's name and version number.
func (c Config) Version(ctx context.Context) string {
	name := strings.TrimSuffix(c.Kind.Program, "-server")
	for _, arg := range []string{"--version", "version"} {
		if out, err := exec.CommandContext(ctx, c.Path, arg).Output(); err == nil && versionNumber.Match(out) {
			return name + " " + string(versionNumber.Find(out))
		}
	}
	return name + " (unknown version)"
}

// NodeDir returns the data directory of a node.
func (s *Server) NodeDir(node int) string { return filepath.Join(s.Dir, strconv.Itoa(node+1)) }

func (s *Server) timeout() time.Duration {
	if s.Timeout > 0 {
		return s.Timeout
	}
	if s.Failover {
		return FailoverTimeout
	}
	return time.Minute
}

// startNodes starts one more process for each node, each in its own directory. If config is not
// empty, the process finds it in the file "config".
func (s *Server) startNodes(describe func(node int) (config string, args []string)) error {
	for node := range s.Nodes {
		config, args := describe(node)
		if len(s.Procs) < s.Nodes {
			args = append(args, s.Args...)
		}
		cmd, err := s.newCommand(node, args)
		if err != nil {
			return err
		}
		cmd.Dir = s.NodeDir(len(s.Procs))
		err = s.createDir(len(s.Procs))
		if err == nil && config != "" {
			err = os.WriteFile(filepath.Join(cmd.Dir, "config"), []byte(config), 0o600)
		}
		if err != nil {
			return err
		}
		p, err := child.StartLogged(cmd, cmd.Dir+".log")
		if err != nil {
			return err
		}
		s.Procs = append(s.Procs, p)
	}
	return nil
}

// createDir creates the directory of a process, as a link if the process has its own disk.
func (s *Server) createDir(process int) error {
	if process >= len(s.Disks) {
		return os.MkdirAll(s.NodeDir(process), 0o700)
	}
	dir, err := os.MkdirTemp(s.Disks[process], "")
	if err != nil {
		return err
	}
	return os.Symlink(dir, s.NodeDir(process))
}

// EraseNode deletes the data of a node that was killed.
func (s *Server) EraseNode(node int) error {
	if err := os.RemoveAll(s.NodeDir(node)); err != nil {
		return err
	}
	return s.createDir(node)
}

// RestartNode starts the process of a node that was killed.
func (s *Server) RestartNode(node int) error {
	old := s.Procs[node].Cmd
	cmd := exec.Command(old.Path, old.Args[1:]...)
	cmd.Dir = old.Dir
	p, err := child.StartLogged(cmd, cmd.Dir+".log")
	if err == nil {
		s.Procs[node] = p
	}
	return err
}

// waitForNodes retries check until it has succeeded for each node. It fails after five minutes, or
// when a process exits.
func (s *Server) waitForNodes(ctx context.Context, condition string, check func(ctx context.Context, node int) error) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for node := 0; node < s.Nodes; {
		attempt, cancelAttempt := context.WithTimeout(ctx, FailoverTimeout)
		err := check(attempt, node)
		cancelAttempt()
		if err == nil {
			node++
		} else if slices.ContainsFunc(s.Procs, (*child.Process).HasExited) || wait.Sleep(ctx, 100*time.Millisecond) != nil {
			return s.appendLogs(fmt.Errorf("wait until %s: %w", condition, err))
		}
	}
	return nil
}

// appendLogs adds the end of each process's log to err.
func (s *Server) appendLogs(err error) error {
	for i, p := range s.Procs {
		err = fmt.Errorf("%w\nlog of process %d:\n%s", err, i+1, child.ReadLogTail(p.Cmd.Dir+".log"))
	}
	return err
}
