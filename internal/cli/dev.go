package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/node"
)

const (
	// MaxNodes is the maximum size of a local cluster.
	MaxNodes = 256
	// maxSeeds limits the --join addresses of a node. maxConcurrentStarts limits the nodes that are
	// starting at the same time.
	maxSeeds            = 4
	maxConcurrentStarts = 16
)

// localCluster is a cluster of child processes.
type localCluster struct {
	o     *app
	dir   string
	store string
	nodes []*nodeProcess
	// serving counts the nodes that have passed /readyz since all nodes were attached.
	serving int
	// discardData is set if dir is temporary.
	discardData bool
	signals     <-chan os.Signal
	exited      chan *nodeProcess
}

// nodeProcess is one node of a localCluster.
type nodeProcess struct {
	number             int // Starts at 1
	listen, peer, http string
	cmd                *exec.Cmd
	logPath            string
	done               chan struct{} // Closed when the process has exited
	exitExpected       bool          // Set when the node is stopped on purpose
}

func (o *app) devCommand() *cobra.Command {
	l := &localCluster{o: o, exited: make(chan *nodeProcess, MaxNodes)}
	count := 3
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a test cluster on this machine",
		Long: "Run a test cluster on this machine, with one process per node. The nodes use\n" +
			"the first free ports from 11211 (clients), 11011 (peers) and 11080 (HTTP).\n\n" +
			"Type commands on standard input to inject failures:\n" +
			"  status    list the nodes\n" +
			"  kill N    kill node N\n" +
			"  pause N   suspend node N\n" +
			"  heal N    restart or resume node N\n" +
			"  quit      stop all nodes and exit\n\n" +
			"SIGINT, SIGTERM and Ctrl-D on a terminal also stop the cluster. The data is\n" +
			"deleted on exit unless you pass --data.",
		Example: "  unkai dev --nodes 3\n" +
			"  unkai dev --nodes 5 --store memory\n" +
			"  unkai dev --nodes 3 --data ./try    # keeps the data for the next run",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.IntVar(&count, "nodes", count, "number of nodes")
	l.store = node.StoreDisk
	addEnumFlag(cmd, &l.store, "store", "storage engine", node.StoreDisk, node.StoreMemory)
	f.StringVar(&l.dir, "data", "", "directory for data and logs; by default a temporary directory that is deleted on exit")
	cmd.RunE = func(*cobra.Command, []string) error {
		if _, err := loadSettings(f, o.env); err != nil {
			return usageError{err}
		}
		if count < 1 || count > MaxNodes {
			return usageError{fmt.Errorf("nodes: must be from 1 to %[2]d, not %[1]d", count, MaxNodes)}
		}
		return l.run(count)
	}
	return cmd
}

var errInterrupted = errors.New("interrupted during startup")

func (l *localCluster) run(count int) (err error) {
	signals, release := l.o.notifySignals()
	defer release()
	l.signals = signals
	if l.dir == "" {
		if l.dir, err = os.MkdirTemp("", "unkai-dev-"); err != nil {
			return fmt.Errorf("create the data directory: %w", err)
		}
		l.discardData = true
		defer func() { err = errors.Join(err, os.RemoveAll(l.dir)) }()
	} else if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	defer func() { err = errors.Join(err, l.stopNodes()) }()
	if err := l.startNodes(count); errors.Is(err, errInterrupted) {
		return nil
	} else if err != nil {
		return err
	}
	l.printBanner()
	lines := make(chan string)
	go readLines(l.o.in, lines)
	for {
		select {
		case <-signals:
			return nil
		case n := <-l.exited:
			if !n.exitExpected {
				l.o.printErr("node %d exited unexpectedly; last lines of %s:\n%s\n", n.number, n.logPath, readLogTail(n.logPath))
			}
		case line, ok := <-lines:
			if !ok {
				lines = nil // Without a terminal, keep running until a signal arrives
				if l.o.terminal {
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
	ports := newPortAllocator(11211, 11011, 11080)
	for i := range count {
		listen, peer, web, err := ports()
		if err != nil {
			return err
		}
		n := &nodeProcess{number: i + 1, listen: listen, peer: peer, http: web, logPath: filepath.Join(l.dir, fmt.Sprintf("node%d.log", i+1))}
		l.nodes = append(l.nodes, n)
		if err := l.startNode(n); err != nil {
			return err
		}
		if i >= maxConcurrentStarts {
			if err := l.waitUntil(l.nodes[i-maxConcurrentStarts].checkServing); err != nil {
				return err
			}
		}
	}
	return l.waitUntil(l.checkReady)
}

// readLines sends each line of in to lines, and closes it at the end of the input.
func readLines(in io.Reader, lines chan<- string) {
	s := bufio.NewScanner(in)
	for s.Scan() {
		lines <- s.Text()
	}
	close(lines)
}

// newPortAllocator returns a function that allocates three free loopback addresses per call. It
// searches upward from the three ports in first, and never returns a port twice.
func newPortAllocator(first ...int) func() (a, b, c string, err error) {
	allocated := map[int]bool{}
	next := func(i int) (string, error) {
		for range 1000 {
			port := first[i]
			first[i]++
			if allocated[port] { // Its node may not be listening yet
				continue
			}
			addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
			if l, err := net.Listen("tcp", addr); err == nil {
				allocated[port] = true
				return addr, l.Close()
			}
		}
		return "", fmt.Errorf("no free port below %d", first[i])
	}
	return func() (a, b, c string, err error) {
		var errs [3]error
		a, errs[0] = next(0)
		b, errs[1] = next(1)
		c, errs[2] = next(2)
		return a, b, c, errors.Join(errs[:]...)
	}
}

func (l *localCluster) startNode(n *nodeProcess) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the unkai executable: %w", err)
	}
	args := []string{
		"serve", "--data", filepath.Join(l.dir, fmt.Sprintf("node%d", n.number)), "--store", l.store,
		"--listen", n.listen, "--peer", n.peer, "--http", n.http, "--log-format", "text",
		"--tls-cert", "", "--tls-key", "", "--tls-ca", "", // Override UNKAI_TLS_* variables meant for client commands
	}
	for _, other := range l.nodes[:min(len(l.nodes), maxSeeds)] {
		if other != n {
			args = append(args, "--join", other.peer)
		}
	}
	out, err := os.OpenFile(n.logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the log file of node %d: %w", n.number, err)
	}
	n.cmd = exec.Command(program, args...) //nolint:gosec // The program is this binary
	n.cmd.Stdout, n.cmd.Stderr = out, out
	if len(l.nodes) > maxConcurrentStarts { // Many processes with many threads only compete for CPUs
		n.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	}
	tieToParent(n.cmd)
	if err := errors.Join(n.cmd.Start(), out.Close()); err != nil {
		return fmt.Errorf("start node %d: %w", n.number, err)
	}
	n.exitExpected, n.done = false, make(chan struct{})
	go func(cmd *exec.Cmd, done chan struct{}) {
		_ = cmd.Wait() // The node's log explains the exit
		close(done)
		l.exited <- n
	}(n.cmd, n.done)
	return nil
}

// Each startup step may take startTimeout plus startTimeoutPerNode for each node.
const (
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
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		err := check(ctx)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-l.signals:
			return errInterrupted
		case n := <-l.exited:
			return fmt.Errorf("node %d failed to start; last lines of %s:\n%s", n.number, n.logPath, readLogTail(n.logPath))
		case <-time.After(max(100*time.Millisecond, 4*time.Since(start))): // Back off: a check may query all nodes
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the cluster is not ready after %v; see the logs in %s: %w", timeout, l.dir, err)
		}
	}
}

// checkReady returns an error unless all nodes are attached and serving, and no bucket is
// migrating. It skips nodes that passed an earlier call, because one request timeout is too short
// to check many nodes.
func (l *localCluster) checkReady(ctx context.Context) error {
	var n api.NodeList
	if _, err := page(ctx, l.nodes[0].http, "/v1/nodes", &n); err != nil {
		return err
	}
	attached := 0
	for _, m := range n.Nodes {
		if m.Alive && m.State == "attached" {
			attached++
		}
	}
	if attached < len(l.nodes) || n.Migrating > 0 {
		return fmt.Errorf("%d of %d nodes are attached and %d buckets are migrating", attached, len(l.nodes), n.Migrating)
	}
	for ; l.serving < len(l.nodes); l.serving++ {
		if err := l.nodes[l.serving].checkServing(ctx); err != nil {
			return err
		}
	}
	return nil
}

// checkServing returns an error unless n accepts clients.
func (n *nodeProcess) checkServing(ctx context.Context) error {
	code, text, err := ask(ctx, http.MethodGet, n.http, "/readyz", nil)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("node %d: %s", n.number, strings.TrimSpace(string(text)))
	}
	return err
}

// readLogTail returns the last 1000 bytes of a file, or the text of the read error.
func readLogTail(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-1000):])
}

func (l *localCluster) printBanner() {
	l.o.printErr("ready: %d nodes, data and logs in %s\n\n", len(l.nodes), l.dir)
	var all []string
	for _, n := range l.nodes {
		l.o.printErr("  node %d   clients %s   http %s\n", n.number, n.listen, n.http)
		all = append(all, n.listen)
	}
	l.o.printErr("\n  unkai nodes --http %s\n  unkai verify --endpoints %s\n\n%s", l.nodes[0].http, strings.Join(all, ","), commandHelp)
}

const commandHelp = "commands: status, kill N, pause N, heal N, help, quit\n"

// runCommand executes one line of input and reports whether it was a quit command.
func (l *localCluster) runCommand(line string) (quit bool) {
	words := strings.Fields(line)
	if len(words) == 0 {
		return false
	}
	if len(words) == 1 {
		switch words[0] {
		case "quit", "exit":
			return true
		case "status":
			l.printStatus()
			return false
		}
		l.o.printErr("%s", commandHelp)
		return false
	}
	i, err := strconv.Atoi(words[1])
	if err != nil || i < 1 || i > len(l.nodes) {
		l.o.printErr("invalid node number %q: must be from 1 to %d\n", words[1], len(l.nodes))
		return false
	}
	if err := l.signalNode(words[0], l.nodes[i-1]); err != nil {
		l.o.printErr("%v\n", err)
	}
	return false
}

func (l *localCluster) printStatus() {
	for _, n := range l.nodes {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		var all api.NodeList
		_, err := page(ctx, n.http, "/v1/nodes", &all)
		cancel()
		if err == nil {
			l.o.printErr("%s", VerboseNodeList(&all))
			return
		}
	}
	l.o.printErr("no node is reachable\n")
}

// signalNode kills, pauses or heals a node. Healing resumes a paused node or restarts a dead one.
func (l *localCluster) signalNode(action string, n *nodeProcess) error {
	alive := true
	select {
	case <-n.done:
		alive = false
	default:
	}
	switch {
	case action == "heal" && !alive:
		if err := l.startNode(n); err != nil {
			return err
		}
		l.o.printErr("restarting node %d\n", n.number)
		return nil
	case action != "kill" && action != "pause" && action != "heal":
		l.o.printErr("%s", commandHelp)
		return nil
	case !alive:
		return fmt.Errorf("node %d is not running", n.number)
	}
	s := map[string]syscall.Signal{"kill": syscall.SIGKILL, "pause": syscall.SIGSTOP, "heal": syscall.SIGCONT}[action]
	n.exitExpected = action == "kill"
	if err := n.cmd.Process.Signal(s); err != nil {
		return fmt.Errorf("%s node %d: %w", action, n.number, err)
	}
	if action == "kill" {
		<-n.done // The next command must see the node as exited
	}
	l.o.printErr("%s node %d: done\n", action, n.number)
	return nil
}

// stopNodes stops the nodes gracefully, one at a time, in reverse order. If the data is discarded,
// it kills all of them together instead.
func (l *localCluster) stopNodes() error {
	var errs []error
	signals := []os.Signal{syscall.SIGCONT, syscall.SIGTERM}
	if l.discardData {
		signals = nil
		for _, n := range l.nodes {
			if n.cmd != nil && n.cmd.Process != nil {
				n.exitExpected = true
				_ = n.cmd.Process.Kill() // The process may have exited already
			}
		}
	}
	for i := len(l.nodes) - 1; i >= 0; i-- {
		n := l.nodes[i]
		if n.cmd == nil || n.cmd.Process == nil {
			continue
		}
		n.exitExpected = true
		for _, s := range signals {
			if err := n.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
				errs = append(errs, fmt.Errorf("stop node %d: %w", n.number, err))
			}
		}
		select {
		case <-n.done:
		case <-time.After(shutdownTimeout + 4*time.Second):
			errs = append(errs, fmt.Errorf("node %d did not stop and was killed", n.number), n.cmd.Process.Kill())
			<-n.done
		}
	}
	return errors.Join(errs...)
}
