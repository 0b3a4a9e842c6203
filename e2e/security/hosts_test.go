package security

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
)

// site is a group of hosts. The test process runs on another host of the same network.
type site struct {
	t       *testing.T
	network *netns.Network
	dir     string
}

func newSite(t *testing.T, hosts int) *site {
	return &site{t: t, network: netns.New(t, hosts), dir: t.TempDir()}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) address(host int, port string) string { return s.network.HostIP(host) + ":" + port }

// onHost returns the command line that runs a command on a host, with no variable of the harness.
func (s *site) onHost(host int, command ...string) []string {
	return slices.Concat([]string{"ip", "netns", "exec", s.network.HostName(host)}, command)
}

// launch starts a server on a host, and does not wait for it.
func (s *site) launch(host int, args ...string) *harness.Member {
	s.t.Helper()
	return s.launchCommand(host, append([]string{harness.BinaryPath(s.t)}, args...)...)
}

func (s *site) launchCommand(host int, command ...string) *harness.Member {
	s.t.Helper()
	command = s.onHost(host, command...)
	p := harness.StartProcess(s.t, fmt.Sprint("server on host ", host), command[0], command[1:]...)
	p.Addr, p.HTTPAddr = s.address(host, "11211"), s.address(host, "11080")
	return &harness.Member{Process: p}
}

// launchNode keeps one data directory for each host.
func (s *site) launchNode(host int, flags ...string) *harness.Member {
	s.t.Helper()
	args := []string{"serve", "--data", s.path(fmt.Sprint("data", host)), "--buckets", "16", harness.LongTimeoutFlag}
	return s.launch(host, append(args, flags...)...)
}

func (s *site) startNode(host int, flags ...string) *harness.Member {
	s.t.Helper()
	m := s.launchNode(host, flags...)
	m.AwaitLog(s.t, serving)
	return m
}

// serving is in the log of a node or gateway that has entered its cluster.
const serving = `"msg":"serving"`

// try runs an unkai command on a host, and returns its output on one line.
func (s *site) try(host int, args ...string) (string, error) {
	command := append(s.onHost(host, harness.BinaryPath(s.t)), args...)
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	return strings.Join(strings.Fields(string(out)), " "), err
}

// run is like try, for a command that must succeed.
func (s *site) run(host int, args ...string) string {
	s.t.Helper()
	out, err := s.try(host, args...)
	if err != nil {
		s.t.Fatalf("unkai %v: %v: %s", args, err, out)
	}
	return out
}

// expectRefusal runs a command that must fail with a message.
func (s *site) expectRefusal(host int, phrase string, args ...string) {
	s.t.Helper()
	out, err := s.try(host, args...)
	if err == nil || !strings.Contains(out, phrase) {
		s.t.Fatalf("unkai %v: %v, want a failure with %q: %s", args, err, phrase, out)
	}
}

// await repeats a command until it succeeds and prints a phrase.
func (s *site) await(host int, phrase string, args ...string) {
	s.t.Helper()
	harness.Eventually(s.t, fmt.Sprintf("unkai %v prints %q", args, phrase), func() error {
		out, err := s.try(host, args...)
		if err != nil || !strings.Contains(out, phrase) {
			return fmt.Errorf("%w: %s", cmp.Or(err, harness.ErrNotYet), out)
		}
		return nil
	})
}

// hasFinding reports whether the status of a host's node has a finding.
func (s *site) hasFinding(host int, code string, flags ...string) bool {
	s.t.Helper()
	var status api.Status
	out := s.run(host, append([]string{"status", "--json"}, flags...)...)
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		s.t.Fatal(err)
	}
	return slices.ContainsFunc(status.Findings, func(f api.Finding) bool { return f.Code == code })
}
