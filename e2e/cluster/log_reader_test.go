package cluster

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/base/child"
)

// A node or gateway keeps serving after the program that reads its log has exited.
func TestServersSurviveTheirLogReader(t *testing.T) {
	t.Parallel()
	peerAddr := harness.FreeAddr(t)
	node := startWithClosedLog(t, "serve", "--data", t.TempDir(), "--peer", peerAddr, "--buckets", "16")
	gateway := startWithClosedLog(t, "gateway", "--join", peerAddr)
	for _, p := range []*harness.Process{gateway, node} {
		p.SendSignal(t, syscall.SIGHUP) // The process logs each one
		harness.Eventually(t, p.Name+" counts the lost lines", func() error {
			_, metrics := p.HTTPGet(t, "/metrics")
			if strings.Contains(metrics, "\nunkai_log_lines_dropped_total 0\n") {
				return harness.ErrNotYet
			}
			return nil
		})
		harness.Connect(t, p).ExpectReply(t, "set k 0 0 1\r\nv\r\n", "STORED")
		p.StopGracefully(t)
	}
}

// startWithClosedLog starts a server whose standard error is a pipe, and closes that pipe once the server serves.
func startWithClosedLog(t *testing.T, args ...string) *harness.Process {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = reader.Close(), writer.Close() }()
	p := &harness.Process{Name: args[0], Addr: harness.FreeAddr(t), HTTPAddr: harness.FreeAddr(t), Output: new(harness.OutputBuffer)}
	cmd := exec.Command(harness.BinaryPath(t), append(args, "--listen", p.Addr, "--http", p.HTTPAddr, harness.LongTimeoutFlag)...)
	cmd.Stderr = writer
	if p.Process, err = child.Start(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Kill(t) })
	p.AwaitServing(t)
	return p
}
