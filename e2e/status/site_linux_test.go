package status

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

const (
	nodeCount   = 3
	gatewayHost = nodeCount // The hosts of the nodes come first
	// gatewayConns is the gateway's connection limit.
	gatewayConns = 20
)

// site is three nodes, a gateway and HAProxy. By default, commands go to the first node.
type site struct {
	t       *testing.T
	network *netns.Network
	source  string             // The directory of 'unkai init'
	etc     []string           // The copy of its folder on each host
	disks   []string           // Of the nodes
	servers []*harness.Process // By host
	haproxy string             // Its address
	clients []*client
	// prometheus has only its HTTP address. It is nil until startPrometheus.
	prometheus *harness.Process
}

// newSite prepares the hosts, and starts no process.
func newSite(t *testing.T) *site {
	harness.RequireIdleMachine(t)
	s := &site{t: t, network: netns.New(t, nodeCount+1), source: filepath.Join(t.TempDir(), "cluster")}
	s.network.SetMTU(t, jumboMTU)
	s.servers = make([]*harness.Process, nodeCount+1)
	nodes := strings.Join([]string{s.ip(0), s.ip(1), s.ip(2)}, ",")
	harness.RunProgram(t, 0, harness.BinaryPath(t), "init", s.source, "--nodes", nodes, "--gateways", s.ip(gatewayHost))
	for node := range nodeCount { // The clients do not log in
		harness.MustRunProgram(t, "sed", "-i", "/^initial-users/d", filepath.Join(s.source, s.ip(node), "node.toml"))
	}
	for host := range s.servers {
		s.etc = append(s.etc, t.TempDir())
		s.copyFolder(host, host)
		if host < nodeCount {
			s.disks = append(s.disks, mount.Tmpfs(t, 512<<20))
		}
	}
	return s
}

func (s *site) startServers() {
	for host := range s.servers {
		s.launch(host)
	}
	s.awaitNoFindings()
}

// startSite returns once all clients work.
func startSite(t *testing.T) *site {
	s := newSite(t)
	s.startServers()
	s.storeKeys()
	s.startHAProxy()
	for host := range s.servers {
		s.startClients(s.entryName(host), s.redisAddr(host))
	}
	s.startClients("HAProxy", s.haproxy)
	reconnecting := startClient(t, "new connections to the gateway", s.redisAddr(gatewayHost), reconnects)
	s.clients = append(s.clients, reconnecting)
	s.awaitClients()
	s.awaitNoFindings()
	s.awaitSafeRestart()
	return s
}

func (s *site) ip(host int) string { return s.network.HostIP(host) }

func (s *site) redisAddr(host int) string { return s.ip(host) + ":6379" }

func (s *site) dataDir(node int) string { return filepath.Join(s.disks[node], "data") }

func (s *site) entryName(host int) string {
	if host == gatewayHost {
		return "the gateway"
	}
	return fmt.Sprint("node ", host)
}

// copyFolder copies the settings and certificates of one host to another.
func (s *site) copyFolder(from, to int) {
	harness.MustRunProgram(s.t, "cp", "-r", filepath.Join(s.source, s.ip(from))+"/.", s.etc[to])
}

// command returns the command line of a host's server. Its clients need neither TLS nor a login.
func (s *site) command(host int) []string {
	args := []string{"gateway", "--config", filepath.Join(s.etc[host], "gateway.toml"), "--redis", s.redisAddr(host)}
	args = append(args, "--http", s.ip(host)+":11080", "--max-connections", fmt.Sprint(gatewayConns))
	if host < nodeCount {
		args = []string{"serve", "--config", filepath.Join(s.etc[host], "node.toml"), "--data", s.dataDir(host)}
		args = append(args, "--tls-optional", "listen,http", "--buckets", "16", "--cache", "16MiB")
	}
	return slices.Concat(s.network.ExecPrefix(host), []string{harness.BinaryPath(s.t)}, args)
}

func (s *site) launch(host int) {
	command := s.command(host)
	s.servers[host] = harness.StartProcess(s.t, s.entryName(host), command[0], command[1:]...)
	s.servers[host].HTTPAddr = s.ip(host) + ":11080"
}

// restart stops a node gracefully, starts it, and waits until it accepts clients.
func (s *site) restart(node int) {
	s.servers[node].StopGracefully(s.t)
	s.launch(node)
	m := &harness.Member{Process: s.servers[node]}
	m.AwaitLog(s.t, `"msg":"serving"`)
}

func (s *site) startHAProxy() {
	config, err := os.ReadFile(harness.RepoPath("packaging/haproxy.cfg"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.haproxy = harness.FreeAddr(s.t)
	addresses := strings.NewReplacer("127.0.0.1:6379", s.haproxy,
		"10.0.0.1", s.ip(0), "10.0.0.2", s.ip(1), "10.0.0.3", s.ip(2))
	path := harness.WriteTempConfig(s.t, "haproxy.cfg", addresses.Replace(string(config)))
	harness.StartProcess(s.t, "haproxy", testenv.RequireProgram(s.t, "haproxy", "haproxy"), "-db", "-f", path)
}

func (s *site) startClients(entry, addr string) {
	s.clients = append(s.clients, startClient(s.t, "writes through "+entry, addr, writes))
	s.clients = append(s.clients, startClient(s.t, "reads through "+entry, addr, reads))
}

func (s *site) findClient(name string) *client {
	return s.clients[slices.IndexFunc(s.clients, func(c *client) bool { return c.name == name })]
}

// run runs a command against the first node, and returns its exit code and its output.
func (s *site) run(args ...string) (code int, stdout, stderr string) {
	s.t.Helper()
	return s.runAt(0, args...)
}

func (s *site) runAt(node int, args ...string) (code int, stdout, stderr string) {
	s.t.Helper()
	var errText strings.Builder
	cmd := exec.Command(harness.BinaryPath(s.t), append(args, "--http", s.servers[node].HTTPAddr)...)
	cmd.Stderr = &errText
	out, err := cmd.Output()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		s.t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out), strings.Join(strings.Fields(errText.String()), " ")
}

// readStatus returns an error if the first node does not respond.
func (s *site) readStatus() (api.Status, error) { return s.readStatusAt(0) }

func (s *site) readStatusAt(node int) (status api.Status, err error) {
	_, out, stderr := s.runAt(node, "status", "--json")
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return status, fmt.Errorf("%w: %s", err, stderr)
	}
	// The nodes' disks are tmpfs mounts.
	status.Findings = slices.DeleteFunc(status.Findings, func(f api.Finding) bool { return f.Code == "data_volatile" })
	return status, nil
}

// awaitFinding waits for a finding whose description contains text, and logs the status.
func (s *site) awaitFinding(code, text string) {
	s.t.Helper()
	harness.Eventually(s.t, "the status has the finding "+code, func() error {
		status, err := s.readStatus()
		if err != nil {
			return err
		}
		for _, f := range status.Findings {
			if f.Code == code && strings.Contains(f.Describe(), text) {
				return nil
			}
		}
		return fmt.Errorf("the findings are %+v", status.Findings)
	})
	_, out, _ := s.run("status")
	s.t.Log("\n" + out)
}

func (s *site) awaitNoFindings() {
	s.t.Helper()
	harness.Eventually(s.t, "the status has no finding", func() error {
		status, err := s.readStatus()
		if err == nil && (len(status.Findings) > 0 || !status.Healthy) {
			return fmt.Errorf("the findings are %+v", status.Findings)
		}
		return err
	})
}

// expectUnsafeRestart checks that a restart is refused for a reason that contains text.
func (s *site) expectUnsafeRestart(text string, flags ...string) {
	s.t.Helper()
	code, _, reason := s.run(append([]string{"status", "--restart-safe"}, flags...)...)
	s.t.Log(reason)
	if code != 3 || !strings.Contains(reason, text) {
		s.t.Errorf("--restart-safe %v exits with %d, want 3 and %q", flags, code, text)
	}
}

func (s *site) awaitSafeRestart(flags ...string) {
	s.t.Helper()
	args := append([]string{"status", "--restart-safe", "--wait", "--timeout", "2m"}, flags...)
	if code, _, reason := s.run(args...); code != 0 {
		s.t.Fatalf("--restart-safe %v exits with %d: %s", flags, code, reason)
	}
}
