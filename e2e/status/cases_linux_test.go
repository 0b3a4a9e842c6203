package status

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// expectTarget checks whether the first node lists the gateway for Prometheus.
func (s *site) expectTarget(want bool) {
	s.t.Helper()
	_, targets := s.servers[0].HTTPGet(s.t, "/v1/targets/gateways")
	if strings.Contains(targets, s.ip(gatewayHost)) != want {
		s.t.Errorf("the targets are %s", targets)
	}
}

func TestGatewayWithExpiredCertificate(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	heal := s.expireGatewayCertificate()
	s.expectUnsafeRestart("gateway")
	s.awaitFinding("certificate_unusable", "gateway")

	t.Log("the operator restarts the nodes anyway")
	for node := range nodeCount {
		s.restart(node)
		harness.Eventually(t, "the nodes are up", func() error {
			if code, out, _ := s.run("nodes"); code != 0 || strings.Contains(out, "down") {
				return harness.ErrNotYet
			}
			return nil
		})
	}
	s.awaitFinding("gateway_lost", "")
	s.expectTarget(true)
	heal()
	s.awaitNoFindings()

	s.servers[gatewayHost].StopGracefully(t)
	s.awaitFinding("gateway_stopped", "")
	s.expectTarget(true)
	if code, _, reason := s.run("gateway", "remove", "--all"); code != 0 {
		t.Fatal(reason)
	}
	s.expectTarget(false)
	s.awaitNoFindings()
}

// The peers close their connections to a frozen node. It must not blame them when it continues.
func TestFrozenNodeDoesNotBlameItsPeers(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.startServers()
	s.servers[0].SendSignal(t, syscall.SIGSTOP)
	harness.Pause(15 * time.Second)
	s.servers[0].SendSignal(t, syscall.SIGCONT)
	blame := regexp.MustCompile(`down|lost|quorum|unavailable|cannot reach`)
	for start := time.Now(); time.Since(start) < 10*time.Second; harness.Pause(200 * time.Millisecond) {
		code, out, _ := s.run("status", "--all")
		if code == 4 || blame.MatchString(strings.ReplaceAll(out, "needed for a quorum", "")) {
			t.Errorf("after %v, with the exit code %d:\n%s", time.Since(start), code, out)
		}
	}
	s.awaitNoFindings()
}

func TestSlowDisksFailOnlyWrites(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	wrongClaim := regexp.MustCompile("healthy|cannot be read|replace")
	for _, delay := range []time.Duration{950 * time.Millisecond, 1500 * time.Millisecond} {
		start := time.Now()
		heal := s.delayFsyncs(delay, 0, 1, 2)
		s.awaitFinding("requests_failing", "writes")
		s.awaitFinding("node_slow", "its disk is slow")
		for end := time.Now().Add(maxHiddenErrors); time.Now().Before(end); harness.Pause(time.Second) {
			if _, out, _ := s.run("status"); wrongClaim.MatchString(out) {
				t.Fatalf("each fsync takes %v, and the status is:\n%s", delay, out)
			}
		}
		if err := s.findClient("reads through HAProxy").firstError(start); err != nil {
			t.Error(err)
		}
		heal()
		s.awaitNoFindings()
	}
}

// moveKeysToSSTable restarts a node, which flushes its WAL when it opens the store. The reads make it open the files.
func (s *site) moveKeysToSSTable(node int) {
	s.t.Helper()
	s.restart(node)
	s.awaitNoFindings()
	if tables, err := filepath.Glob(filepath.Join(s.dataDir(node), "store", "*.sst")); len(tables) == 0 {
		s.t.Fatalf("node %d has no SSTable: %v", node, err)
	}
	s.expectStoredKeys(node)
}

func (s *site) expectStoredKeys(node int) {
	s.t.Helper()
	for i := range storedKeys {
		_, value, reason := s.runAt(node, "get", storedKey(i))
		if strings.TrimSpace(value) != strings.Repeat("v", valueBytes) {
			s.t.Errorf("%s has %d bytes at node %d: %s", storedKey(i), len(value), node, reason)
		}
	}
}

// deleteDataFiles empties a data directory. It moves the files first, because the node changes them concurrently.
func (s *site) deleteDataFiles(node int) {
	s.t.Helper()
	dir := s.dataDir(node)
	moved := dir + ".moved"
	if err := errors.Join(os.Rename(dir, moved), os.Mkdir(dir, 0o700), os.RemoveAll(moved)); err != nil {
		s.t.Fatal(err)
	}
}

// backUpStoredKeys returns the exit code of a backup, the number of its keys and its error message.
func (s *site) backUpStoredKeys() (code, keys int, reason string) {
	s.t.Helper()
	code, out, reason := s.run("backup", "--json", "--prefix", "stored", filepath.Join(s.t.TempDir(), "backup"))
	var report struct {
		Keys int `json:"keys"`
	}
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		s.t.Fatalf("the backup prints %q (%v): %s", out, err, reason)
	}
	return code, report.Keys, reason
}

// A node stops if its files are deleted while it flushes a memtable. The clients would fill memtables all the time, so
// they start only when both nodes reject writes.
func TestDeletedDataDirectories(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.startServers()
	s.storeKeys()
	s.moveKeysToSSTable(1)
	s.moveKeysToSSTable(2)
	s.awaitSafeRestart()
	s.deleteDataFiles(1)
	s.expectUnsafeRestart("")
	s.expectUnsafeRestart("could not start again", "--node", s.ip(1))
	s.awaitFinding("files_missing", "is missing")
	s.expectUnsafeRestart("no quorum without", "--node", s.ip(0))
	for host := range s.servers {
		if code, _, reason := s.runAt(host, "set", "small", "v"); code != 0 {
			t.Errorf("a write through %s fails: %s", s.entryName(host), reason)
		}
	}

	s.deleteDataFiles(2)
	s.awaitFinding("files_missing", s.dataDir(2))
	s.startHAProxy()
	reader := startClient(t, "reads through HAProxy", s.haproxy, reads)
	s.clients = append(s.clients, reader)
	s.awaitClients()
	start := time.Now()
	startClient(t, "writes through HAProxy", s.haproxy, writes)
	s.awaitFinding("requests_failing", "writes")
	if err := reader.firstError(start); err != nil {
		t.Error(err)
	}

	// A file that no read had opened is gone. The backup must then fail, and the recovery must always work.
	code, keys, reason := s.backUpStoredKeys()
	isComplete := code == 0 && keys == storedKeys
	admitsGaps := code == 1 && strings.Contains(reason, "incomplete")
	if !isComplete && !admitsGaps {
		t.Errorf("the backup has %d keys, and exits with %d: %s", keys, code, reason)
	}
	s.servers[1].Kill(t)
	s.servers[2].Kill(t)
	if code, _, reason := s.run("recover", "--yes", "--lost", s.ip(1)+":11011,"+s.ip(2)+":11011"); code != 0 {
		t.Fatalf("the recovery fails: %s", reason)
	}
	s.expectStoredKeys(0)
}

// No client writes here, so the keys stay in the memtables, which the nodes can still read.
func TestBackupReadsNodesWithDeletedDirectories(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.startServers()
	s.storeKeys()
	for _, node := range []int{1, 2} {
		s.deleteDataFiles(node)
		s.awaitFinding("files_missing", s.dataDir(node))
	}
	if code, keys, reason := s.backUpStoredKeys(); code != 0 || keys != storedKeys {
		t.Errorf("the backup has %d keys, and exits with %d: %s", keys, code, reason)
	}
}

// These faults fail no request until a node restarts.
func TestRestartTriesNewConnections(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	heal := s.dropLargePackets(2)
	s.expectUnsafeRestart("")
	s.expectUnsafeRestart("", "--node", s.ip(1))
	s.expectUnsafeRestart("check the MTU", "--node", s.ip(2)) // Its peers would use it again after the restart
	heal()
	s.awaitNoFindings()

	heal = s.dropPackets(2, "-s "+s.ip(gatewayHost)+" -p tcp -m length --length 4000:65535")
	s.expectUnsafeRestart("check the MTU", "--node", s.ip(2))
	heal()
	s.awaitNoFindings()

	heal = s.blockGatewayDials()
	s.expectUnsafeRestart("a new connection to node")
	heal()
	s.awaitSafeRestart()
}

// After its restart, the node reaches its peers, but they cannot reach it. To start it would not help.
func TestNodeBehindFirewallIsNotCalledDown(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.startServers()
	s.servers[2].StopGracefully(t)
	heal := s.dropPackets(2, "-p tcp --dport 11011 --syn")
	s.launch(2)
	s.awaitFinding("new_connections_fail", "it is running")
	s.expectCause("new_connections_fail", 0, 1)
	heal()
	s.awaitNoFindings()
}

func TestRestartOfHungNodeIsApproved(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	s.servers[2].SendSignal(t, syscall.SIGSTOP)
	s.awaitFinding("node_down", "")
	s.expectUnsafeRestart("--node")
	s.expectUnsafeRestart("no quorum without", "--node", s.ip(1))
	s.awaitSafeRestart("--node", s.ip(2))
}

func TestGatewayAtItsConnectionLimit(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	heal := s.useUpGatewayConnections()
	s.awaitFinding("connections_failing", "the limit of 20 connections")
	if code, text := s.servers[gatewayHost].HTTPGet(t, "/readyz"); code != http.StatusServiceUnavailable {
		t.Errorf("/readyz: %d %s", code, text)
	}
	heal()
	s.awaitNoFindings()
}

func TestFirewallForgetsIdleGateway(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.startServers()
	s.storeKeys()
	conn := &connection{addr: s.redisAddr(gatewayHost)}
	defer conn.close()
	const reconnectTime = 6 * time.Second // For a report, its timeout and a ping

	t.Log("a read that finds the dead connections waits for a new one")
	harness.Pause(2 * time.Second)
	s.forgetGatewayConnections()
	for i := range storedKeys {
		if err := conn.do([]string{"GET", storedKey(i)}); err != nil {
			t.Error(err)
		}
	}

	t.Log("without clients, the gateway finds them itself")
	harness.Pause(2 * time.Second)
	s.forgetGatewayConnections()
	harness.Pause(reconnectTime)
	for i := range storedKeys {
		if err := conn.do([]string{"SET", storedKey(i), "value"}); err != nil {
			t.Error(err)
		}
	}
}

// Behind NAT without hairpinning, a node cannot connect to the address that it advertises.
func TestNodesThatCannotReachThemselves(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for node := range nodeCount {
		s.dropPackets(node, "-p tcp --dport 11011 -s "+s.ip(node))
	}
	s.startServers()
	s.awaitSafeRestart()
}

func TestWaitForNodesGivesTheReason(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.dropPackets(1, "-p tcp --dport 11011")
	s.launch(0)
	s.launch(1)
	args := []string{"nodes", "--wait", "3", "--http", s.servers[0].HTTPAddr}
	wait := harness.StartProcess(t, "nodes --wait", harness.BinaryPath(t), args...)
	(&harness.Member{Process: wait}).AwaitLog(t, s.ip(1)+":11011")
	t.Log(wait.Output)
}

func TestAllDisksAreFull(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	heal := s.fillDisks(0, 1, 2)
	s.awaitFinding("no_space", "")
	if code, out, _ := s.run("status"); code != 4 || strings.Contains(out, "are available") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
	heal()
	s.awaitNoFindings()
}

func TestFolderOfAnotherHost(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	for node := range nodeCount {
		s.copyFolder(0, node)
	}
	s.expectUnsafeRestart("")
	s.awaitFinding("certificate_misplaced", "")
	check := append(s.command(1), "--check")
	if out := harness.RunProgram(t, 2, check[0], check[1:]...); !strings.Contains(out, "advertise-peer") {
		t.Errorf("--check prints: %s", out)
	}

	t.Log("the operator restarts the nodes anyway, and then copies the right folders")
	for node := range nodeCount {
		s.restart(node)
		s.awaitClients()
	}
	s.awaitFinding("address_wrong", "")
	for node := range nodeCount {
		s.copyFolder(node, node)
	}
	for node := range nodeCount {
		s.awaitSafeRestart()
		s.restart(node)
	}
	s.awaitNoFindings()
}

// This test runs alone, because its load would slow down the nodes of the others.
func TestFullLoadProducesNoFinding(t *testing.T) {
	s := startSite(t)
	args := []string{"bench", "--yes", "--duration", "20s", "--keys", "1000", "--endpoint", s.ip(0) + ":11211"}
	bench := exec.Command(harness.BinaryPath(t), args...)
	bench.Env = append(os.Environ(), "UNKAI_HTTP="+s.servers[0].HTTPAddr)
	load := harness.StartCommand(t, "bench", bench)
	for ; !load.HasExited(); harness.Pause(time.Second) {
		if status, err := s.readStatus(); err != nil || len(status.Findings) > 0 {
			t.Fatalf("%+v, %v", status.Findings, err)
		}
	}
	if code := load.AwaitExit(t); code != 0 {
		t.Errorf("the benchmark exits with %d", code)
	}
	t.Log(load.Output)
}
