package embed

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"unkai/internal/security/auth"
)

const (
	anyPort = "127.0.0.1:0"
	// waitTimeout limits every wait for an expected event. Only a failing test reaches it.
	waitTimeout = 2 * time.Minute
	// testBuckets is low, so that a test cluster forms quickly.
	testBuckets = 16
	// childEnv holds a childSpec. It makes the test binary run a node instead of the tests.
	childEnv = "UNKAI_EMBED_CHILD"
)

func TestMain(m *testing.M) {
	auth.BcryptCost = 4 // The default is slow under the race detector
	if spec := os.Getenv(childEnv); spec != "" {
		if err := runChild(spec); err != nil {
			fmt.Fprintln(os.Stderr, "child node:", err)
			os.Exit(1)
		}
		return
	}
	goleak.VerifyTestMain(m)
}

// openSmall is Open with few buckets. The node closes when the test ends.
func openSmall(t testing.TB, dir string, opts Options) *Node {
	t.Helper()
	n, err := startSmall(dir, opts)
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	return n
}

func startSmall(dir string, opts Options) (*Node, error) {
	opts.RequestTimeout = 10 * time.Second // Outlasts a slow disk
	cfg := opts.newConfig(dir)
	cfg.Buckets = testBuckets
	return startNode(cfg, &opts)
}

type childSpec struct {
	Dir     string
	Options Options
	// Count makes the child increment the key "count" forever, and print each result.
	Count bool
}

// runChild runs a node until its standard input closes, which happens when the parent exits.
func runChild(text string) error {
	var spec childSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return err
	}
	n, err := startSmall(spec.Dir, spec.Options)
	if err != nil {
		return err
	}
	fmt.Println(0)
	for spec.Count {
		count, err := n.Incr(context.Background(), "count", 1)
		if err != nil {
			return err
		}
		fmt.Println(count)
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// child is an embedded node in another process, which a test can kill.
type child struct {
	spec   childSpec
	cmd    *exec.Cmd
	output io.Reader
}

// startChild returns once the child's node is open.
func startChild(t *testing.T, spec childSpec) *child {
	t.Helper()
	text, err := json.Marshal(spec)
	must(t, err)
	c := &child{spec: spec, cmd: exec.Command(os.Args[0])}
	c.cmd.Env, c.cmd.Stderr = append(os.Environ(), childEnv+"="+string(text)), os.Stderr
	_, err = c.cmd.StdinPipe()
	must(t, err)
	c.output, err = c.cmd.StdoutPipe()
	must(t, err)
	must(t, c.cmd.Start())
	t.Cleanup(func() { c.kill(t) })
	_, err = fmt.Fscanln(c.output, new(int))
	must(t, err)
	return c
}

// kill sends SIGKILL and waits for the process to exit.
func (c *child) kill(t *testing.T) {
	t.Helper()
	if c.cmd.ProcessState != nil {
		return
	}
	must(t, c.cmd.Process.Kill())
	if err := c.cmd.Wait(); c.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Errorf("the child node exited before it was killed: %v", err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually polls try until it returns nil.
func eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for err := try(); err != nil; err = try() {
		if time.Now().After(deadline) {
			t.Fatalf("waiting until %s: %v", what, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
