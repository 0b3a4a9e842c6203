package cluster

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
)

// unkai dev runs a cluster that serves clients, survives a killed node, restarts it, and exits on
// "quit".
func TestDevCluster(t *testing.T) {
	t.Parallel()
	program := harness.BinaryPath(t)
	in, stdin := io.Pipe()
	cmd := exec.Command(program, "dev", "--nodes", "3", "--redis", "--store", "memory", "--data", filepath.Join(t.TempDir(), "new"))
	cmd.Stdin = in
	// These belong to a real cluster, which the disposable nodes must not join.
	cmd.Env = append(os.Environ(), "UNKAI_JOIN="+harness.FreeAddr(t), "UNKAI_TLS_CA=ca.crt", "UNKAI_CONFIG=node.toml")
	p := harness.StartCommand(t, "unkai dev", cmd)
	t.Cleanup(func() {
		_ = p.Cmd.Process.Signal(syscall.SIGTERM) // The process may have exited
		_ = stdin.Close()                         // Wait waits for its input to be copied
		p.AwaitExit(t)
	})
	awaitOutput := func(what string) {
		t.Helper()
		harness.Eventually(t, "unkai dev prints "+what, func() error {
			if strings.Contains(p.Output.String(), what) {
				return nil
			}
			if p.HasExited() {
				t.Fatalf("unkai dev exited:\n%s", p.Output.Tail())
			}
			return fmt.Errorf("so far:\n%s", p.Output.Tail())
		})
	}
	awaitOutput("ready: 3 nodes")
	awaitOutput("unkai verify --endpoints") // Printed after the endpoints
	redistest.Dial(t, regexp.MustCompile(`redis +(\S+)`).FindStringSubmatch(p.Output.String())[1]).Want("PING", "+PONG")
	addrs := regexp.MustCompile(`clients (\S+)`).FindAllStringSubmatch(p.Output.String(), -1)
	if len(addrs) != 3 {
		t.Fatalf("%d endpoints:\n%s", len(addrs), p.Output.Tail())
	}
	connectTo := func(i int) *harness.Conn {
		return harness.Connect(t, &harness.Process{Name: fmt.Sprint("node ", i+1), Addr: addrs[i][1]})
	}
	connectTo(0).ExpectReply(t, "set k 0 0 1\r\nv\r\n", "STORED")
	connectTo(2).ExpectReply(t, "get k\r\n", "VALUE k 0 1\nv\nEND")
	for _, c := range []struct{ command, want string }{
		{"nonsense\n", "commands: status, kill N"}, {"kill 9\n", `invalid node number "9"`}, {"kill 1\n", "kill node 1: done"},
	} {
		if _, err := io.WriteString(stdin, c.command); err != nil {
			t.Fatal(err)
		}
		awaitOutput(c.want)
	}
	conn := connectTo(2)
	harness.MustSucceed(t, "read the key after a kill", func() error {
		got, err := conn.TryRequest("get k\r\n")
		if err == nil && got != "VALUE k 0 1\nv\nEND" {
			err = fmt.Errorf("%q", got)
		}
		return err
	})
	for _, c := range []struct{ command, want string }{
		{"heal 1\n", "restarting node 1"}, {"pause 2\n", "pause node 2: done"}, {"heal 2\n", "heal node 2: done"},
	} {
		if _, err := io.WriteString(stdin, c.command); err != nil {
			t.Fatal(err)
		}
		awaitOutput(c.want)
	}
	// Node 1 lost its in-memory data, so it takes a while to become a replica again.
	harness.Eventually(t, "all three are attached again", func() error {
		if _, err := io.WriteString(stdin, "status\n"); err != nil {
			return err
		}
		if !strings.Contains(p.Output.String(), "N:R:W 3:2:2") {
			return fmt.Errorf("so far:\n%s", p.Output.Tail())
		}
		return nil
	})
	if _, err := io.WriteString(stdin, "quit\n"); err != nil {
		t.Fatal(err)
	}
	if err := stdin.Close(); err != nil {
		t.Fatal(err)
	}
	if code := p.AwaitExit(t); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
