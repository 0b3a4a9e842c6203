package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"unkai/internal/base/child"
	"unkai/internal/connect/adminclient"
)

const (
	// MaxNodes is the maximum size of a local cluster. Each node is a process on this machine, and the command
	// rejects a larger size.
	MaxNodes = 256
	// maxSeeds limits the --join addresses of a node. One reachable seed is enough to find the cluster.
	maxSeeds = 4
	// maxConcurrentStarts limits the nodes that start at the same time, because they compete for CPUs. The
	// next node waits until the oldest of them serves.
	maxConcurrentStarts = 16
	// masterName is the name that Sentinel clients request.
	masterName = "mymaster"
)

// Config describes a local cluster and connects it to the calling command.
type Config struct {
	Size  int    // number of nodes, from 1 to MaxNodes
	Dir   string // for data and logs; if empty, Run uses a temporary directory
	Store string // value of each node's --store

	Redis          bool // whether each node has a Redis port
	RedisNonAtomic bool
	Sentinel       bool // whether each node also has a Sentinel port

	In       io.Reader // commands, one per line
	Terminal bool      // whether the end of In stops the cluster
	Printf   func(format string, args ...any)
	Signals  <-chan os.Signal // any signal stops the cluster

	StopTimeout time.Duration // for a node's graceful shutdown; then it is killed
}

// localCluster is a cluster of child processes.
type localCluster struct {
	Config
	nodes []*nodeProcess
	// serving counts the nodes that have passed /readyz since all nodes were attached.
	serving int
	// discardData is set if Dir is temporary.
	discardData bool
	exited      chan *nodeProcess // Receives a node each time its process exits
}

type nodeProcess struct {
	number             int // Starts at 1
	listen, peer, http string
	redis              string // Or "off"
	sentinel           string // Or "off"
	process            *child.Process
	logPath            string
	exitExpected       bool // Set when the node is stopped on purpose
}

var errInterrupted = errors.New("interrupted during startup")

// Run starts a cluster and executes commands from cfg.In. It stops the nodes and returns after a
// quit command, a signal or the end of terminal input.
func Run(cfg Config) (err error) {
	l := &localCluster{Config: cfg, exited: make(chan *nodeProcess, MaxNodes)}
	if l.Dir == "" {
		if l.Dir, err = os.MkdirTemp("", "unkai-dev-"); err != nil {
			return fmt.Errorf("create the data directory: %w", err)
		}
		l.discardData = true
		defer func() { err = errors.Join(err, os.RemoveAll(l.Dir)) }()
	} else if err := os.MkdirAll(l.Dir, 0o700); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	defer func() { err = errors.Join(err, l.stopNodes()) }()
	if err := l.startNodes(l.Size); errors.Is(err, errInterrupted) {
		return nil
	} else if err != nil {
		return err
	}
	l.printBanner()
	lines := make(chan string)
	go readLines(l.In, lines)
	for {
		select {
		case <-l.Signals:
			return nil
		case n := <-l.exited:
			if n.process.HasExited() && !n.exitExpected { // The node may have been restarted since
				l.Printf("node %d exited unexpectedly; last lines of %s:\n%s\n",
					n.number, n.logPath, child.ReadLogTail(n.logPath))
			}
		case line, ok := <-lines:
			if !ok {
				lines = nil // Without a terminal, keep running until a signal arrives
				if l.Terminal {
					return nil
				}
				continue
			}
			if quit := l.runCommand(line); quit {
				return nil
			}
		}
	}
}

// startNodes starts count nodes, a few at a time, and waits until they form one cluster.
func (l *localCluster) startNodes(count int) error {
	ports := portAllocator{}
	for i := range count {
		n := &nodeProcess{
			number:   i + 1,
			redis:    "off",
			sentinel: "off",
			logPath:  filepath.Join(l.Dir, fmt.Sprintf("node%d.log", i+1)),
		}
		err := errors.Join(
			ports.allocate(&n.listen, 11211), ports.allocate(&n.peer, 11011), ports.allocate(&n.http, 11080))
		if err == nil && l.Redis {
			err = ports.allocate(&n.redis, 6379)
		}
		if err == nil && l.Sentinel {
			err = ports.allocate(&n.sentinel, 26379)
		}
		if err != nil {
			return err
		}
		if err := l.startNode(n); err != nil {
			return err
		}
		l.nodes = append(l.nodes, n)
		if oldest := i + 1 - maxConcurrentStarts; oldest >= 0 {
			checkOldest := func(ctx context.Context) error { return l.checkServing(ctx, l.nodes[oldest]) }
			if err := l.waitUntil(checkOldest); err != nil {
				return err
			}
		}
	}
	return l.waitUntil(l.checkReady)
}

// portAllocator holds the allocated ports, on which the nodes may not be listening yet.
type portAllocator map[int]bool

// allocate sets addr to a loopback address with the first free port from first on.
func (allocated portAllocator) allocate(addr *string, first int) error {
	const maxBusyPorts = 1000 // Ports that other processes use
	end := first + len(allocated) + maxBusyPorts
	for port := first; port < end; port++ {
		if allocated[port] {
			continue
		}
		*addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		if l, err := net.Listen("tcp", *addr); err == nil {
			allocated[port] = true
			return l.Close()
		}
	}
	return fmt.Errorf("no free port below %d", end)
}

// startNode starts or restarts n's process, and does not wait until it is ready. The seeds are the
// first nodes in l.nodes, so node 1 has none on its first start and creates the cluster.
func (l *localCluster) startNode(n *nodeProcess) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the unkai executable: %w", err)
	}
	args := []string{
		"serve", "--data", filepath.Join(l.Dir, fmt.Sprintf("node%d", n.number)), "--store", l.Store,
		"--listen", n.listen, "--peer", n.peer, "--http", n.http, "--log-format", "text",
		"--redis", n.redis, "--redis-non-atomic=" + strconv.FormatBool(l.RedisNonAtomic),
		"--sentinel", n.sentinel, "--sentinel-name", masterName,
	}
	for _, other := range l.nodes[:min(len(l.nodes), maxSeeds)] {
		if other != n {
			args = append(args, "--join", other.peer)
		}
	}
	cmd := exec.Command(program, args...)                 //nolint:gosec // The program is this binary
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must reach only this process
	cmd.Env = child.DisposableEnvironment()
	var process *child.Process
	start := func() { process, err = child.StartLogged(cmd, n.logPath) }
	if l.Size > maxConcurrentStarts { // Many processes with many threads only compete for CPUs
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1")
		child.WithBatchScheduling(start)
	} else {
		start()
	}
	if err != nil {
		return fmt.Errorf("start node %d: %w", n.number, err)
	}
	n.process, n.exitExpected = process, false
	go func() {
		<-process.Exited
		l.exited <- n
	}()
	return nil
}

// Each startup step may take startTimeout plus startTimeoutPerNode for each node.
const (
	// The timeout grows with the cluster, because all nodes share one machine.
	startTimeout        = time.Minute
	startTimeoutPerNode = time.Second
)

// waitUntil polls check until it returns nil. It gives up after a timeout, a signal or the exit of
// a node.
func (l *localCluster) waitUntil(check func(context.Context) error) error {
	timeout := startTimeout + time.Duration(len(l.nodes))*startTimeoutPerNode
	deadline := time.Now().Add(timeout)
	for {
		start := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), adminclient.ReadTimeout)
		err := check(ctx)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-l.Signals:
			return errInterrupted
		case n := <-l.exited:
			return fmt.Errorf("node %d failed to start; last lines of %s:\n%s",
				n.number, n.logPath, child.ReadLogTail(n.logPath))
		case <-time.After(max(100*time.Millisecond, 4*time.Since(start))): // Back off: a check may query all nodes
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the cluster is not ready after %v; see the logs in %s: %w", timeout, l.Dir, err)
		}
	}
}

// checkReady returns an error unless all nodes are attached and serving, and no bucket is
// migrating. It skips nodes that passed an earlier call, because one request timeout is too short
// to check many nodes.
func (l *localCluster) checkReady(ctx context.Context) error {
	if err := (adminclient.Client{Address: l.nodes[0].http}).CheckSettled(ctx, len(l.nodes)); err != nil {
		return err
	}
	for ; l.serving < len(l.nodes); l.serving++ {
		if err := l.checkServing(ctx, l.nodes[l.serving]); err != nil {
			return err
		}
	}
	return nil
}

// checkServing returns an error unless n accepts clients.
func (l *localCluster) checkServing(ctx context.Context, n *nodeProcess) error {
	r, err := adminclient.Client{Address: n.http}.CheckReady(ctx)
	if err == nil && r.Status != http.StatusOK {
		err = fmt.Errorf("node %d: %s", n.number, strings.TrimSpace(string(r.Body)))
	}
	if err != nil || !l.Sentinel {
		return err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", n.sentinel) // This port opens last
	if err != nil {
		return err
	}
	return conn.Close()
}

// stopNodes stops the nodes gracefully, one at a time, newest first. It kills a node that exceeds
// StopTimeout. If the data is discarded, it kills all of them together instead.
func (l *localCluster) stopNodes() error {
	var errs []error
	if l.discardData {
		for _, n := range l.nodes {
			errs = append(errs, n.process.Signal(syscall.SIGKILL))
		}
	}
	for _, n := range slices.Backward(l.nodes) {
		if err := n.process.Stop(l.StopTimeout); err != nil {
			errs = append(errs, fmt.Errorf("stop node %d: %w", n.number, err))
		}
	}
	return errors.Join(errs...)
}
