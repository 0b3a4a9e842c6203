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
	// maxDevNodes is how many processes a machine is asked to run for a try.
	maxDevNodes = 256
	// joinsAt is how many others a node is told of to join at, and startsAtOnce how many start at
	// the same time.
	joinsAt      = 4
	startsAtOnce = 16
)

// local is a cluster of processes on this machine, to try things with.
type local struct {
	o     *outside
	dir   string
	store string
	nodes []*localNode
	// serving is how many of them were seen to take clients, once all are attached.
	serving int
	// discards says that the data is thrown away at the end.
	discards bool
	signals  <-chan os.Signal
	ended    chan *localNode
}

// localNode is one of them.
type localNode struct {
	number             int // from 1
	listen, peer, http string
	cmd                *exec.Cmd
	log                string
	gone               chan struct{} // closed when the process has ended
	wanted             bool          // it is to end
}

func (o *outside) devCommand() *cobra.Command {
	l := &local{o: o, ended: make(chan *localNode, maxDevNodes)}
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
	offer(cmd, &l.store, "store", "storage engine", node.StoreDisk, node.StoreMemory)
	f.StringVar(&l.dir, "data", "", "directory for data and logs; by default a temporary directory that is deleted on exit")
	cmd.RunE = func(*cobra.Command, []string) error {
		if _, err := settle(f, o.env); err != nil {
			return usageError{err}
		}
		if count < 1 || count > maxDevNodes {
			return usageError{fmt.Errorf("nodes: must be from 1 to %[2]d, not %[1]d", count, maxDevNodes)}
		}
		return l.run(count)
	}
	return cmd
}

// errToldToEnd: a signal came while the cluster was beginning.
var errToldToEnd = errors.New("interrupted during startup")

func (l *local) run(count int) (err error) {
	signals, release := l.o.signals()
	defer release()
	l.signals = signals
	if l.dir == "" {
		if l.dir, err = os.MkdirTemp("", "unkai-dev-"); err != nil {
			return fmt.Errorf("create the data directory: %w", err)
		}
		l.discards = true
		defer func() { err = errors.Join(err, os.RemoveAll(l.dir)) }()
	} else if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	defer func() { err = errors.Join(err, l.stop()) }()
	if err := l.begin(count); errors.Is(err, errToldToEnd) {
		return nil
	} else if err != nil {
		return err
	}
	l.greet()
	lines := make(chan string)
	go readLines(l.o.in, lines)
	for {
		select {
		case <-signals:
			return nil
		case n := <-l.ended:
			if !n.wanted {
				l.o.complain("node %d exited unexpectedly; last lines of %s:\n%s\n", n.number, n.log, tail(n.log))
			}
		case line, ok := <-lines:
			if !ok {
				lines = nil // not a terminal: only a signal ends it
				if l.o.terminal {
					return nil
				}
				continue
			}
			if quit := l.obey(line); quit {
				return nil
			}
		}
	}
}

// begin starts the nodes, some at a time, and waits until they are one cluster.
func (l *local) begin(count int) error {
	ports := portsFrom(11211, 11011, 11080)
	for i := range count {
		listen, peer, web, err := ports()
		if err != nil {
			return err
		}
		n := &localNode{number: i + 1, listen: listen, peer: peer, http: web, log: filepath.Join(l.dir, fmt.Sprintf("node%d.log", i+1))}
		l.nodes = append(l.nodes, n)
		if err := l.start(n); err != nil {
			return err
		}
		if i >= startsAtOnce {
			if err := l.wait(l.nodes[i-startsAtOnce].serves); err != nil {
				return err
			}
		}
	}
	return l.wait(l.ready)
}

// readLines passes lines on until the input ends.
func readLines(in io.Reader, lines chan<- string) {
	s := bufio.NewScanner(in)
	for s.Scan() {
		lines <- s.Text()
	}
	close(lines)
}

// portsFrom gives addresses on loopback with free ports, each kind counted on
// from its first, and none twice.
func portsFrom(first ...int) func() (a, b, c string, err error) {
	given := map[int]bool{}
	next := func(i int) (string, error) {
		for range 1000 {
			port := first[i]
			first[i]++
			if given[port] { // perhaps its node does not listen yet
				continue
			}
			addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
			if l, err := net.Listen("tcp", addr); err == nil {
				given[port] = true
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

// start runs a node's process.
func (l *local) start(n *localNode) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the unkai executable: %w", err)
	}
	args := []string{
		"serve", "--data", filepath.Join(l.dir, fmt.Sprintf("node%d", n.number)), "--store", l.store,
		"--listen", n.listen, "--peer", n.peer, "--http", n.http, "--log-format", "text",
		"--tls-cert", "", "--tls-key", "", "--tls-ca", "", // variables may have them for commands
	}
	for _, other := range l.nodes[:min(len(l.nodes), joinsAt)] {
		if other != n {
			args = append(args, "--join", other.peer)
		}
	}
	out, err := os.OpenFile(n.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the log file of node %d: %w", n.number, err)
	}
	n.cmd = exec.Command(program, args...) //nolint:gosec // it is this program
	n.cmd.Stdout, n.cmd.Stderr = out, out
	if len(l.nodes) > startsAtOnce { // with more the many processes only disturb each other
		n.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	}
	endWithParent(n.cmd)
	if err := errors.Join(n.cmd.Start(), out.Close()); err != nil {
		return fmt.Errorf("start node %d: %w", n.number, err)
	}
	n.wanted, n.gone = false, make(chan struct{})
	go func(cmd *exec.Cmd, gone chan struct{}) {
		_ = cmd.Wait() // how it ended is in its log
		close(gone)
		l.ended <- n
	}(n.cmd, n.gone)
	return nil
}

// devPatience is how long each step of the beginning may take, and eachPatience that for each node.
const (
	devPatience  = time.Minute
	eachPatience = time.Second
)

// wait asks again and again until there is nothing left to be waited for.
func (l *local) wait(left func(context.Context) error) error {
	patience := devPatience + time.Duration(len(l.nodes))*eachPatience
	until := time.Now().Add(patience)
	for {
		began := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
		err := left(ctx)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-l.signals:
			return errToldToEnd
		case n := <-l.ended:
			return fmt.Errorf("node %d failed to start; last lines of %s:\n%s", n.number, n.log, tail(n.log))
		case <-time.After(max(100*time.Millisecond, 4*time.Since(began))): // all nodes may have been asked
		}
		if time.Now().After(until) {
			return fmt.Errorf("the cluster is not ready after %v; see the logs in %s: %w", patience, l.dir, err)
		}
	}
}

// ready says why not all nodes are attached and take clients, or what moves. Those that were seen to
// take clients since are not asked again: many do not answer within the time of one.
func (l *local) ready(ctx context.Context) error {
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
		if err := l.nodes[l.serving].serves(ctx); err != nil {
			return err
		}
	}
	return nil
}

// serves says why a node does not take clients yet.
func (n *localNode) serves(ctx context.Context) error {
	code, text, err := ask(ctx, http.MethodGet, n.http, "/readyz", nil)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("node %d: %s", n.number, strings.TrimSpace(string(text)))
	}
	return err
}

// tail is the end of a file, as far as it can be read.
func tail(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-1000):])
}

func (l *local) greet() {
	l.o.complain("ready: %d nodes, data and logs in %s\n\n", len(l.nodes), l.dir)
	var all []string
	for _, n := range l.nodes {
		l.o.complain("  node %d   clients %s   http %s\n", n.number, n.listen, n.http)
		all = append(all, n.listen)
	}
	l.o.complain("\n  unkai nodes --http %s\n  unkai verify --endpoints %s\n\n%s", l.nodes[0].http, strings.Join(all, ","), devHelp)
}

const devHelp = "commands: status, kill N, pause N, heal N, help, quit\n"

// obey carries out one line of the input and reports whether it is the last.
func (l *local) obey(line string) (quit bool) {
	words := strings.Fields(line)
	if len(words) == 0 {
		return false
	}
	if len(words) == 1 {
		switch words[0] {
		case "quit", "exit":
			return true
		case "status":
			l.status()
			return false
		}
		l.o.complain("%s", devHelp)
		return false
	}
	i, err := strconv.Atoi(words[1])
	if err != nil || i < 1 || i > len(l.nodes) {
		l.o.complain("invalid node number %q: must be from 1 to %d\n", words[1], len(l.nodes))
		return false
	}
	if err := l.act(words[0], l.nodes[i-1]); err != nil {
		l.o.complain("%v\n", err)
	}
	return false
}

func (l *local) status() {
	for _, n := range l.nodes {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		var all api.NodeList
		_, err := page(ctx, n.http, "/v1/nodes", &all)
		cancel()
		if err == nil {
			l.o.complain("%s", describeNodes(&all))
			return
		}
	}
	l.o.complain("no node is reachable\n")
}

// act kills, pauses or heals a node.
func (l *local) act(what string, n *localNode) error {
	alive := true
	select {
	case <-n.gone:
		alive = false
	default:
	}
	switch {
	case what == "heal" && !alive:
		if err := l.start(n); err != nil {
			return err
		}
		l.o.complain("restarting node %d\n", n.number)
		return nil
	case what != "kill" && what != "pause" && what != "heal":
		l.o.complain("%s", devHelp)
		return nil
	case !alive:
		return fmt.Errorf("node %d is not running", n.number)
	}
	s := map[string]syscall.Signal{"kill": syscall.SIGKILL, "pause": syscall.SIGSTOP, "heal": syscall.SIGCONT}[what]
	n.wanted = what == "kill"
	if err := n.cmd.Process.Signal(s); err != nil {
		return fmt.Errorf("%s node %d: %w", what, n.number, err)
	}
	if what == "kill" {
		<-n.gone // or the next word could come before the end
	}
	l.o.complain("%s node %d: done\n", what, n.number)
	return nil
}

// stop ends all nodes, the last first. Those whose data is thrown away have nothing to finish, and
// end together.
func (l *local) stop() error {
	var errs []error
	signals := []os.Signal{syscall.SIGCONT, syscall.SIGTERM}
	if l.discards {
		signals = nil
		for _, n := range l.nodes {
			if n.cmd != nil && n.cmd.Process != nil {
				n.wanted = true
				_ = n.cmd.Process.Kill() // it may have ended
			}
		}
	}
	for i := len(l.nodes) - 1; i >= 0; i-- {
		n := l.nodes[i]
		if n.cmd == nil || n.cmd.Process == nil {
			continue
		}
		n.wanted = true
		for _, s := range signals {
			if err := n.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
				errs = append(errs, fmt.Errorf("stop node %d: %w", n.number, err))
			}
		}
		select {
		case <-n.gone:
		case <-time.After(stopGrace + 4*time.Second):
			errs = append(errs, fmt.Errorf("node %d did not stop and was killed", n.number), n.cmd.Process.Kill())
			<-n.gone
		}
	}
	return errors.Join(errs...)
}
