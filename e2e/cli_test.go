package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
)

// runCLI runs an unkai command against a node and returns its output.
func (c *cluster) runCLI(node *member, args ...string) (string, error) {
	program := binaryPath(c.t)
	out, err := exec.Command(program, append(args, "--http", node.httpAddr)...).CombinedOutput()
	return string(out), err
}

// mustRunCLI is like runCLI, for a command that must succeed.
func (c *cluster) mustRunCLI(node *member, args ...string) (out string) {
	c.t.Helper()
	mustSucceed(c.t, "unkai "+strings.Join(args, " "), func() (err error) {
		if out, err = c.runCLI(node, args...); err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return err
	})
	return out
}

// expectCLI runs a command once, and checks its exit code and a phrase in its output.
func (c *cluster) expectCLI(code int, phrase string, m *member, args ...string) {
	c.t.Helper()
	out, err := c.runCLI(m, args...)
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	}
	if got != code || !strings.Contains(strings.Join(strings.Fields(out), " "), phrase) {
		c.t.Fatalf("unkai %v: %v, want code %d and %q:\n%s", args, err, code, phrase, out)
	}
}

// expectRejection runs a command that must fail with a message.
func (c *cluster) expectRejection(node *member, phrase string, args ...string) {
	c.t.Helper()
	out, err := c.runCLI(node, args...)
	if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), phrase) {
		c.t.Errorf("unkai %q: %v, want %q:\n%s", args, err, phrase, out)
	}
}

// awaitCLIOutput reruns a command until its output contains want.
func (c *cluster) awaitCLIOutput(node *member, want string, args ...string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("unkai %s prints %q", strings.Join(args, " "), want), func() error {
		out, err := c.runCLI(node, args...)
		if err != nil || !strings.Contains(out, want) {
			return fmt.Errorf("%w: %s", cmp.Or(err, errNotYet), out)
		}
		return nil
	})
}

// awaitExitCode polls a command that reports a state, such as a status, a dry run or a refusal.
func (c *cluster) awaitExitCode(want int, m *member, args ...string) (out string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("unkai %s exits with %d", strings.Join(args, " "), want), func() (err error) {
		out, err = c.runCLI(m, args...)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == want || err == nil && want == 0 {
			return nil
		}
		if err == nil && slices.Contains(args, "--yes") {
			c.t.Fatalf("unkai %s was accepted:\n%s", strings.Join(args, " "), out)
		}
		return errors.Join(err, errors.New(out))
	})
	return out
}

func (c *cluster) listJobs(node *member) (j api.JobList, err error) {
	out, err := c.runCLI(node, "jobs", "--json")
	if err != nil {
		return j, fmt.Errorf("%w: %s", err, out)
	}
	return j, json.Unmarshal([]byte(out), &j)
}

func (c *cluster) readStatus(m *member) (s api.Status, err error) {
	out, err := c.runCLI(m, "status", "--json")
	if err != nil {
		return s, fmt.Errorf("%w: %s", err, out)
	}
	return s, json.Unmarshal([]byte(out), &s)
}

// awaitStatus waits until a node serves and all keys are available, which "unkai status" reports with
// exit code 0. It returns that status.
func (c *cluster) awaitStatus(m *member) (s api.Status) {
	c.t.Helper()
	eventually(c.t, m.name+" reports its status", func() (err error) {
		s, err = c.readStatus(m)
		return err
	})
	return s
}

func (c *cluster) nodeID(m *member) string {
	c.t.Helper()
	return c.awaitStatus(m).Node
}

// awaitReplicasEqual waits until every node reports a healthy status and a repair finds all
// replicas equal.
func (c *cluster) awaitReplicasEqual() {
	c.t.Helper()
	eventually(c.t, "all replicas are equal", func() error {
		for _, m := range c.members {
			if out, err := c.runCLI(m, "status"); err != nil || strings.Contains(out, "NOT VERIFIED") {
				return fmt.Errorf("%w: %s", err, out)
			}
		}
		out, err := c.runCLI(c.members[0], "repair")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// runUnkaiWithInput runs a command that must succeed, and returns its standard output.
func runUnkaiWithInput(t *testing.T, input string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(binaryPath(t), args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}
