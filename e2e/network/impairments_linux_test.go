package network

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
	"unkai/internal/test/certtest"
	"unkai/internal/test/testenv"
)

const certLifetime = 365 * 24 * time.Hour

// faultyHosts is three nodes on their own hosts, with TLS between them. The faults affect the last node.
type faultyHosts struct {
	*harness.Cluster
	test    *testing.T
	network *netns.Network
	ca      *certtest.CA
	tlsDir  string
	disk    string // Of the last node
}

func startFaultyHosts(t *testing.T) *faultyHosts {
	h := &faultyHosts{
		Cluster: &harness.Cluster{T: t},
		test:    t,
		network: netns.New(t, 3),
		ca:      certtest.NewCA(t),
		tlsDir:  t.TempDir(),
		disk:    mount.Tmpfs(t, 256<<20),
	}
	for i, dir := range []string{t.TempDir(), t.TempDir(), h.disk} {
		m := h.network.NewMember(t, i)
		m.Dir = filepath.Join(dir, "data")
		h.Members = append(h.Members, m)
		h.ca.WriteRoot(h.caFile(i), certLifetime)
		h.ca.WriteLeaf(h.certFile(i), "unkai-node", certLifetime)
		h.startHost(i)
	}
	h.AwaitStable(3)
	return h
}

func (h *faultyHosts) caFile(i int) string { return filepath.Join(h.tlsDir, fmt.Sprint(i, ".ca")) }

func (h *faultyHosts) certFile(i int) string { return filepath.Join(h.tlsDir, fmt.Sprint(i, ".pem")) }

func (h *faultyHosts) tlsFlags(i int) []string {
	return []string{"--tls-cert", h.certFile(i), "--tls-ca", h.caFile(i), "--tls-optional", "listen,http"}
}

func (h *faultyHosts) startHost(i int) {
	h.LaunchNode(i, h.Members[0].Peer, h.tlsFlags(i)...)
	h.Members[i].AwaitLog(h.T, `"msg":"serving"`)
}

// useUpInodes makes each new file on the last node's disk fail with ENOSPC.
func (h *faultyHosts) useUpInodes() (heal func()) {
	setInodes := func(n uint64) error {
		return syscall.Mount("", h.disk, "", syscall.MS_REMOUNT, fmt.Sprint("nr_inodes=", n))
	}
	harness.Eventually(h.T, "no inode is free", func() error {
		var fs syscall.Statfs_t
		if err := syscall.Statfs(h.disk, &fs); err != nil || fs.Ffree == 0 {
			return err
		}
		return errors.Join(setInodes(fs.Files-fs.Ffree), harness.ErrNotYet)
	})
	return func() {
		if err := setInodes(1 << 16); err != nil {
			h.T.Fatal(err)
		}
	}
}

// checkRequests fails the test if a write or read through one of the nodes fails.
func (h *faultyHosts) checkRequests(nodes ...*harness.Member) {
	h.T.Helper()
	for _, m := range nodes {
		conn := harness.Connect(h.T, m.Process)
		for i := range 100 {
			conn.ExpectReply(h.T, fmt.Sprintf("set k%d 0 0 1\r\nv\r\n", i), "STORED")
			conn.ExpectReply(h.T, fmt.Sprintf("mg k%d\r\n", i), "HD")
		}
	}
}

// restartIfSafe restarts the second node if the first one's status allows it. No request may then fail.
func (h *faultyHosts) restartIfSafe() error {
	var s api.Status
	if err := h.Members[0].GetJSON("/v1/status?confirm", &s); err != nil {
		return err
	}
	if !s.FaultTolerance.RestartSafe {
		return fmt.Errorf("a restart is not safe: %v", s.FaultTolerance.Describe())
	}
	h.Members[1].StopGracefully(h.T)
	h.checkRequests(h.Members[0], h.Members[2])
	h.startHost(1)
	return nil
}

// expectUnsafeOnceKnown waits until one node knows of a fault. The first node must then call a restart
// unsafe, although no heartbeat may have reached it.
func (h *faultyHosts) expectUnsafeOnceKnown(finder *harness.Member) {
	h.T.Helper()
	harness.Eventually(h.T, finder.Name+" finds the fault", func() error {
		var s api.Status
		if err := finder.GetJSON("/v1/status", &s); err != nil {
			return err
		}
		if s.FaultTolerance != nil && s.FaultTolerance.RestartSafe {
			return harness.ErrNotYet
		}
		return nil
	})
	if out, _ := h.RunCLI(h.Members[0], "status", "--json"); !restartUnsafe.MatchString(out) {
		h.T.Errorf("a restart is safe, although %s has found the fault", finder.Name)
	}
	harness.RunProgram(h.test, 3, harness.BinaryPath(h.T), "status", "--restart-safe", "--http", h.Members[0].HTTPAddr)
}

var restartUnsafe = regexp.MustCompile(`"restart_safe": ?false`)

type hostFault struct {
	name   string
	inject func(h *faultyHosts) (heal func())
	finder int    // A node that finds the fault without the first node
	want   string // In the output of "unkai status" at the first node
}

var missedFlush = hostFault{"no free inode, then a flush", func(h *faultyHosts) func() {
	heal := h.useUpInodes()
	harness.Connect(h.T, h.Members[0].Process).ExpectReply(h.T, "flush_all\r\n", "OK")
	if h.restartIfSafe() == nil {
		h.T.Error("a restart is safe right after the flush")
	}
	// The flush waits only briefly for a node that no quorum needs.
	harness.Eventually(h.T, "the last node fails to save the flush", func() error {
		code, text := h.Members[2].HTTPGet(h.T, "/readyz")
		if code != http.StatusServiceUnavailable || !strings.Contains(text, "no space left") {
			return fmt.Errorf("/readyz: %d %s", code, text)
		}
		return nil
	})
	h.checkRequests(h.Members[:2]...)
	return heal
}, 2, "it cannot follow the topology"}

var cutLink = hostFault{"one link is cut", func(h *faultyHosts) func() {
	otherEnd := h.NodeID(h.Members[1])
	h.network.SetPartition(h.T, netns.LinksBetween([]int{1}, []int{2})...)
	// A brief stall also makes a restart unsafe, so wait for this fault in particular.
	harness.Eventually(h.T, "the last node finds the cut", func() error {
		var s api.Status
		if err := h.Members[2].GetJSON("/v1/status", &s); err != nil {
			return err
		}
		if s.FaultTolerance == nil || !slices.Contains(s.FaultTolerance.Unreachable, otherEnd) {
			return harness.ErrNotYet
		}
		return nil
	})
	return func() { h.network.SetPartition(h.T) }
}, 2, "it cannot reach node"}

var otherHostFaults = []hostFault{
	{"no free inode", (*faultyHosts).useUpInodes, 2, "it cannot write to its data directory"},
	{"the CA expires", func(h *faultyHosts) func() {
		h.ca.WriteRoot(h.caFile(2), 10*time.Second)
		return func() { h.ca.WriteRoot(h.caFile(2), certLifetime) }
	}, 2, "the CA certificate CN=test-ca"},
	{"the certificate expires", func(h *faultyHosts) func() {
		h.ca.WriteLeaf(h.certFile(2), "unkai-node", 10*time.Second)
		return func() { h.ca.WriteLeaf(h.certFile(2), "unkai-node", certLifetime) }
	}, 2, "expired on"},
	{"a firewall rejects new connections", func(h *faultyHosts) func() {
		rule := strings.Fields("iptables -A INPUT -p tcp --dport 21011 --syn -j DROP")
		harness.MustRunProgram(h.T, append(h.network.ExecPrefix(2), rule...)...)
		return func() { h.network.SetPartition(h.T) }
	}, 1, "it accepts no new connection"},
	{"the process is paused", func(h *faultyHosts) func() {
		h.Members[2].SendSignal(h.T, syscall.SIGSTOP)
		return func() { h.Members[2].SendSignal(h.T, syscall.SIGCONT) }
	}, 1, "1 of 3 nodes is down"},
	{"a copy of the data directory runs", func(h *faultyHosts) func() {
		original, ip := h.Members[2], h.network.HostIP(2)
		original.StopGracefully(h.T)
		duplicate := &harness.Member{Dir: harness.CopyDir(h.test, original.Dir), Peer: ip + ":21012", CommandPrefix: original.CommandPrefix}
		duplicate.Process = &harness.Process{Addr: ip + ":21212", HTTPAddr: ip + ":21081"}
		h.Members[2] = duplicate
		h.startHost(2)
		h.AwaitStable(3)
		h.Members[2] = original
		h.LaunchNode(2, h.Members[0].Peer, h.tlsFlags(2)...)
		h.AwaitCLIOutput(h.Members[0], fmt.Sprintf("the one at %s serves, and the one at %s is rejected", duplicate.Peer, original.Peer), "status")
		return func() {
			original.Kill(h.T)
			h.Members[2] = duplicate
		}
	}, 1, "two processes use its ID"},
}

func testHostFaults(t *testing.T, faults ...hostFault) {
	h := startFaultyHosts(t)
	for _, fault := range faults {
		t.Log(fault.name)
		h.AwaitCLIOutput(h.Members[0], "healthy: 3 nodes, tolerates 1 node failure", "status")
		heal := fault.inject(h)
		h.expectUnsafeOnceKnown(h.Members[fault.finder])
		h.AwaitCLIOutput(h.Members[0], fault.want, "status")
		out := h.MustRunCLI(h.Members[0], "status")
		t.Log(out)
		if strings.Contains(out, "healthy") || h.restartIfSafe() == nil {
			t.Errorf("%s: the cluster is healthy, or a restart is safe", fault.name)
		}
		heal()
		harness.Eventually(t, "a restart is safe", h.restartIfSafe)
	}
}

func TestNodeWithoutInodesCountsAsDown(t *testing.T) {
	t.Parallel()
	testHostFaults(t, missedFlush)
}

// The first node reaches both ends of the link, but stopping it would fail every request.
func TestRestartIsUnsafeOnceALinkIsCut(t *testing.T) {
	t.Parallel()
	testHostFaults(t, cutLink)
}

// Each fault of one node reaches the status of another. Whenever that status calls a restart safe,
// stopping a node fails no request.
func TestRestartSafeUnderHostFaults(t *testing.T) {
	harness.RequireFullTier(t)
	testHostFaults(t, otherHostFaults...)
}

// Debian maps the host's own name to 127.0.1.1.
func TestLoopbackHostNameIsReported(t *testing.T) {
	t.Parallel()
	unshare := testenv.RequireProgram(t, "unshare", "util-linux")
	n := netns.New(t, 2)
	c := &harness.Cluster{T: t}
	for i := range 2 {
		hosts := filepath.Join(t.TempDir(), "hosts")
		if err := os.WriteFile(hosts, fmt.Appendf(nil, "127.0.1.1 db%d\n%s db%d\n", i, n.HostIP(1-i), 1-i), 0o600); err != nil {
			t.Fatal(err)
		}
		prefix := slices.Concat(n.ExecPrefix(i), []string{unshare, "-m", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts})
		m := &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Peer: fmt.Sprintf("db%d:21011", i), CommandPrefix: prefix}
		m.Process = &harness.Process{Addr: n.HostIP(i) + ":21211", HTTPAddr: n.HostIP(i) + ":21080"}
		c.Members = append(c.Members, m)
		c.LaunchNode(i, "db0:21011", "--redis", fmt.Sprintf("db%d:26379", i))
	}
	for i, m := range c.Members {
		want := fmt.Sprintf("--peer db%d:21011 resolves to the loopback address 127.0.1.1; --redis db%d:26379 resolves to", i, i)
		m.AwaitLog(t, want)
		harness.Eventually(t, "the status names the cause", func() error {
			if out, err := c.RunCLI(m, "status"); !strings.Contains(out, want) {
				return fmt.Errorf("%w: %s", errors.Join(err, harness.ErrNotYet), out)
			}
			return nil
		})
	}
}
