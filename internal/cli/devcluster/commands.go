package devcluster

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"syscall"
	"time"

	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

// 'unkai dev' runs a test cluster with one child process per node (cluster.go). This file executes the
// commands that its user types to inspect the cluster and to inject failures.

const commandHelp = "commands: status, kill N, pause N, heal N, help, quit\n"

// readLines sends each line of in to lines, and closes it at the end of the input.
func readLines(in io.Reader, lines chan<- string) {
	s := bufio.NewScanner(in)
	for s.Scan() {
		lines <- s.Text()
	}
	close(lines)
}

func (l *localCluster) printBanner() {
	l.Printf("ready: %d nodes, data and logs in %s\n\n", len(l.nodes), l.Dir)
	var all []string
	for _, n := range l.nodes {
		l.Printf("  node %d   clients %s   http %s\n", n.number, n.listen, n.http)
		if l.Sentinel {
			l.Printf("           redis   %-15s   sentinel %s (%s)\n", n.redis, n.sentinel, masterName)
		} else if l.Redis {
			l.Printf("           redis   %s\n", n.redis)
		}
		all = append(all, n.listen)
	}
	l.Printf("\n  unkai nodes --http %s\n  unkai verify --endpoints %s\n\n%s",
		l.nodes[0].http, strings.Join(all, ","), commandHelp)
}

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
		l.Printf("%s", commandHelp)
		return false
	}
	i, err := strconv.Atoi(words[1])
	if err != nil || i < 1 || i > len(l.nodes) {
		l.Printf("invalid node number %q: must be from 1 to %d\n", words[1], len(l.nodes))
		return false
	}
	if err := l.signalNode(words[0], l.nodes[i-1]); err != nil {
		l.Printf("%v\n", err)
	}
	return false
}

func (l *localCluster) printStatus() {
	for _, n := range l.nodes {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		all, _, err := adminclient.Client{Address: n.http}.Nodes(ctx)
		cancel()
		if err == nil {
			l.Printf("%s", render.VerboseNodeList(&all))
			return
		}
	}
	l.Printf("no node is reachable\n")
}

// signalNode kills, pauses or heals a node. Healing resumes a paused node or restarts a dead one.
func (l *localCluster) signalNode(action string, n *nodeProcess) error {
	alive := !n.process.HasExited()
	switch {
	case action == "heal" && !alive:
		if err := l.startNode(n); err != nil {
			return err
		}
		l.Printf("restarting node %d\n", n.number)
		return nil
	case action != "kill" && action != "pause" && action != "heal":
		l.Printf("%s", commandHelp)
		return nil
	case !alive:
		return fmt.Errorf("node %d is not running", n.number)
	}
	s := map[string]syscall.Signal{"kill": syscall.SIGKILL, "pause": syscall.SIGSTOP, "heal": syscall.SIGCONT}[action]
	n.exitExpected = action == "kill"
	if err := n.process.Signal(s); err != nil {
		return fmt.Errorf("%s node %d: %w", action, n.number, err)
	}
	if action == "kill" {
		<-n.process.Exited // The next command must see the node as exited
	}
	l.Printf("%s node %d: done\n", action, n.number)
	return nil
}
