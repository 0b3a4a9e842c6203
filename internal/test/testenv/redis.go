package testenv

import (
	"bufio"
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// StartRedis starts an empty redis-server with additional arguments, and returns its address.
// With --tls-cert-file, that address requires TLS. The server stops when the test ends.
func StartRedis(t testing.TB, args ...string) string {
	t.Helper()
	program := RequireProgram(t, "redis-server", "redis-server")
	portFlag := "--port"
	if slices.Contains(args, "--tls-cert-file") {
		portFlag = "--tls-port"
	}
	// Redis cannot choose its ports, and another process can take a free port before Redis does.
	var log strings.Builder
	for range 5 {
		port := findFreePort(t)
		cmd := exec.Command(program, "--bind", "127.0.0.1", "--save", "", "--port", "0", portFlag, port, "--cluster-port", findFreePort(t))
		cmd.Args = append(cmd.Args, args...)
		cmd.Dir = t.TempDir()
		output, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		cmd.Stderr = cmd.Stdout
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill() // It may have exited.
			_ = cmd.Wait()
		})
		for lines := bufio.NewScanner(io.TeeReader(output, &log)); lines.Scan(); {
			if strings.Contains(lines.Text(), "Ready to accept connections") {
				go func() { _, _ = io.Copy(io.Discard, output) }()
				return "127.0.0.1:" + port
			}
		}
	}
	t.Fatalf("redis-server did not start:\n%s", log.String())
	return ""
}

func findFreePort(t testing.TB) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return strings.TrimPrefix(listener.Addr().String(), "127.0.0.1:")
}
