package e2e

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// systemd kills a process that makes a system call outside the filter of its unit.
func TestBusyNodeRunsUnderSystemCallFilter(t *testing.T) {
	requireFullTier(t)
	testenv.RequireProgram(t, "systemd-analyze", "systemd")
	const filter = "testdata/syscall_filter.py"
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	m := &member{dir: t.TempDir(), commandPrefix: []string{python, filter}}
	c := &cluster{t: t, members: []*member{m}}
	c.startNode(0, "")
	addr, httpAddr := freeAddr(t), freeAddr(t)
	gateway := startProcess(t, "gateway", python, filter, binaryPath(t), "gateway", "--join", m.peer, "--listen", addr, "--http", httpAddr, longTimeoutFlag)
	gateway.addr, gateway.httpAddr = addr, httpAddr
	gateway.awaitServing(t)
	connect(t, gateway).expectReply(t, "get key\r\n", "END")
	conn := connect(t, m.process)
	for start := time.Now(); time.Since(start) < 10*time.Second; {
		conn.expectReply(t, "set key 0 0 0 noreply\r\n\r\n"+strings.Repeat("mg absent q\r\n", 10000), "")
	}
	if out, err := exec.Command(python, filter, binaryPath(t), "backup", t.TempDir(), "--http", m.httpAddr).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	gateway.stopGracefully(t)
	m.stopGracefully(t)
}
