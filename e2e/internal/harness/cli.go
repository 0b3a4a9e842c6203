package harness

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

// RunCLI runs an unkai command against a node and returns its output.
func (c *Cluster) RunCLI(node *Member, args ...string) (string, error) {
	program := BinaryPath(c.T)
	out, err := exec.Command(program, append(args, "--http", node.HTTPAddr)...).CombinedOutput()
	return string(out), err
}

// MustRunCLI is like RunCLI, for a command that must succeed.
func (c *Cluster) MustRunCLI(node *Member, args ...string) (out string) {
	c.T.Helper()
	MustSucceed(c.T, "unkai "+strings.Join(args, " "), func() (err error) {
		if out, err = c.RunCLI(node, args...); err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return err
	})
	return out
}

// ExpectCLI runs a command once, and checks its exit code and a phrase in its output.
func (c *Cluster) ExpectCLI(code int, phrase string, m *Member, args ...string) {
	c.T.Helper()
	out, err := c.RunCLI(m, args...)
	if !hasExitCode(err, code) || !strings.Contains(strings.Join(strings.Fields(out), " "), phrase) {
		c.T.Fatalf("unkai %v: %v, want code %d and %q:\n%s", args, err, code, phrase, out)
	}
}

// ExpectRejection runs a command that must fail with a message.
func (c *Cluster) ExpectRejection(node *Member, phrase string, args ...string) {
	c.T.Helper()
	out, err := c.RunCLI(node, args...)
	if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), phrase) {
		c.T.Errorf("unkai %q: %v, want %q:\n%s", args, err, phrase, out)
	}
}

// AwaitCLIOutput reruns a command until its output contains want.
func (c *Cluster) AwaitCLIOutput(node *Member, want string, args ...string) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprintf("unkai %s prints %q", strings.Join(args, " "), want), func() error {
		out, err := c.RunCLI(node, args...)
		if err != nil || !strings.Contains(out, want) {
			return fmt.Errorf("%w: %s", cmp.Or(err, ErrNotYet), out)
		}
		return nil
	})
}

// AwaitExitCode polls a command that reports a state, such as a status, a dry run or a refusal.
func (c *Cluster) AwaitExitCode(want int, m *Member, args ...string) (out string) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprintf("unkai %s exits with %d", strings.Join(args, " "), want), func() (err error) {
		out, err = c.RunCLI(m, args...)
		if hasExitCode(err, want) {
			return nil
		}
		if err == nil && slices.Contains(args, "--yes") {
			c.T.Fatalf("unkai %s was accepted:\n%s", strings.Join(args, " "), out)
		}
		return errors.Join(err, errors.New(out))
	})
	return out
}

// ListJobs returns the result of "unkai jobs".
func (c *Cluster) ListJobs(node *Member) (j api.JobList, err error) {
	out, err := c.RunCLI(node, "jobs", "--json")
	if err != nil {
		return j, fmt.Errorf("%w: %s", err, out)
	}
	return j, json.Unmarshal([]byte(out), &j)
}

// ReadStatus returns the result of "unkai status", or an error unless it exits with code 0.
func (c *Cluster) ReadStatus(m *Member) (s api.Status, err error) {
	out, err := c.RunCLI(m, "status", "--json")
	if err != nil {
		return s, fmt.Errorf("%w: %s", err, out)
	}
	return s, json.Unmarshal([]byte(out), &s)
}

// AwaitStatus waits until a node serves and all keys are available, which "unkai status" reports with
// exit code 0. It returns that status.
func (c *Cluster) AwaitStatus(m *Member) (s api.Status) {
	c.T.Helper()
	Eventually(c.T, m.Name+" reports its status", func() (err error) {
		s, err = c.ReadStatus(m)
		return err
	})
	return s
}

// NodeID returns the ID of a node. It waits like AwaitStatus.
func (c *Cluster) NodeID(m *Member) string {
	c.T.Helper()
	return c.AwaitStatus(m).Node
}

// AwaitReplicasEqual waits until "unkai status" exits with code 0 on every node, and a repair finds all
// replicas equal.
func (c *Cluster) AwaitReplicasEqual() {
	c.T.Helper()
	Eventually(c.T, "all replicas are equal", func() error {
		for _, m := range c.Members {
			if out, err := c.RunCLI(m, "status"); err != nil || strings.Contains(out, "NOT VERIFIED") {
				return fmt.Errorf("%w: %s", err, out)
			}
		}
		out, err := c.RunCLI(c.Members[0], "repair")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// RunUnkaiWithInput runs a command that must succeed, and returns its standard output.
func RunUnkaiWithInput(t *testing.T, input string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(BinaryPath(t), args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}
