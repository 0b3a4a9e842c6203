package limits

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// systemd kills a process that makes a system call outside the filter of its unit.
func TestBusyNodeRunsUnderSystemCallFilter(t *testing.T) {
	harness.RequireFullTier(t)
	testenv.RequireProgram(t, "systemd-analyze", "systemd")
	const filter = "testdata/syscall_filter.py"
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	m := &harness.Member{Dir: t.TempDir(), CommandPrefix: []string{python, filter}}
	c := &harness.Cluster{T: t, Members: []*harness.Member{m}}
	c.StartNode(0, "")
	addr, httpAddr := harness.FreeAddr(t), harness.FreeAddr(t)
	gateway := harness.StartProcess(t, "gateway", python, filter, harness.BinaryPath(t), "gateway", "--join", m.Peer, "--listen", addr, "--http", httpAddr, harness.LongTimeoutFlag)
	gateway.Addr, gateway.HTTPAddr = addr, httpAddr
	gateway.AwaitServing(t)
	harness.Connect(t, gateway).ExpectReply(t, "get key\r\n", "END")
	conn := harness.Connect(t, m.Process)
	for start := time.Now(); time.Since(start) < 10*time.Second; {
		conn.ExpectReply(t, "set key 0 0 0 noreply\r\n\r\n"+strings.Repeat("mg absent q\r\n", 10000), "")
	}
	if out, err := exec.Command(python, filter, harness.BinaryPath(t), "backup", t.TempDir(), "--http", m.HTTPAddr).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	gateway.StopGracefully(t)
	m.StopGracefully(t)
}
