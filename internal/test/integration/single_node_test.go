package integration_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// testTimeout bounds every wait in these tests. It is long because CI machines are slow, and only
// failing tests reach it.
const testTimeout = 2 * time.Minute

// testRequestTimeout is the default request timeout in tests. It is long enough to tolerate a slow
// disk.
const testRequestTimeout = 20 * time.Second

// pollUntil waits for a condition, and fails the test after testTimeout.
func pollUntil(t *testing.T, what string, isDone func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !isDone(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func testConfig(t *testing.T, kind string) node.Config {
	t.Helper()
	c := node.DefaultConfig()
	c.DataDir, c.Store = filepath.Join(t.TempDir(), "data"), kind
	c.Listen, c.Peer, c.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	c.MemoryBytes, c.CacheBytes, c.RequestTimeout = 64<<20, 16<<20, testRequestTimeout
	c.Log = slog.New(slog.DiscardHandler)
	return c
}

func start(t *testing.T, c node.Config) *node.Node {
	t.Helper()
	n, err := startNode(t.Context(), t, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func stop(t *testing.T, n *node.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := n.Stop(ctx); err != nil {
		t.Error(err)
	}
}

// sendCommands sends memcached requests and returns the reply up to the first line that starts with
// end.
func sendCommands(t *testing.T, n *node.Node, requests, end string) string {
	t.Helper()
	defer checkLatency(t, requests)()
	c := connectClient(t, n)
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(c, requests); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		out.WriteString(line)
		if err != nil {
			t.Fatalf("%v after %q", err, out.String())
		}
		if strings.HasPrefix(line, end) {
			return out.String()
		}
	}
}

func TestDataSurvivesRestart(t *testing.T) {
	c := testConfig(t, node.StoreDisk)
	n := start(t, c)
	got := sendCommands(t, n, "set a 5 0 1\r\nx\r\nset gone 0 0 1\r\ny\r\ndelete gone\r\nincr n 1\r\nset n 0 0 1\r\n7\r\nincr n 1\r\ngets a\r\n", "END")
	stop(t, n)
	_, before, _ := strings.Cut(got, "8\r\n") // Skip the replies up to that of incr

	n = start(t, c)
	if got := sendCommands(t, n, "gets a\r\n", "END"); got != before {
		t.Errorf("got %q, want %q as before the restart", got, before)
	}
	if got := sendCommands(t, n, "get gone n\r\n", "END"); got != "VALUE n 0 1\r\n8\r\nEND\r\n" {
		t.Errorf("%q", got)
	}
}

func TestFlushSurvivesARestart(t *testing.T) {
	c := testConfig(t, node.StoreDisk)
	n := start(t, c)
	sendCommands(t, n, "set a 0 0 1\r\nx\r\nflush_all\r\nset b 0 0 1\r\ny\r\nmn\r\n", "MN\r\n")
	stop(t, n)
	n = start(t, c)
	if got := sendCommands(t, n, "get a b\r\n", "END"); got != "VALUE b 0 1\r\ny\r\nEND\r\n" {
		t.Errorf("%q", got)
	}
}

// A memory store loses its data on restart, but must not reuse CAS values.
func TestMemoryNodeRestartsEmptyWithNewCAS(t *testing.T) {
	c := testConfig(t, node.StoreMemory)
	n := start(t, c)
	first := sendCommands(t, n, "set a 0 0 1\r\nx\r\ngets a\r\n", "END")
	stop(t, n)
	n = start(t, c)
	if got := sendCommands(t, n, "get a\r\n", "END"); got != "END\r\n" {
		t.Errorf("%q", got)
	}
	if second := sendCommands(t, n, "set a 0 0 1\r\nx\r\ngets a\r\n", "END"); second == first {
		t.Errorf("the CAS value in %q was issued twice", second)
	}
}

func TestStatsIncludeKaiNames(t *testing.T) {
	n := start(t, testConfig(t, node.StoreMemory))
	got := sendCommands(t, n, "set a 0 0 1\r\nx\r\nstats\r\n", "END")
	for _, want := range []string{
		"curr_items 1", "kai_node ", "kai_quorum 1:1:1", "kai_buckets 1024", "kai_vnodes 128", "kai_store memory",
		"kai_curr_nodes 1", "kai_unreconciled 0", "go_goroutines ", "go_version go", "cmd_set 1", "limit_maxbytes 67108864",
	} {
		if !strings.Contains(got, "STAT "+want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
	for _, section := range []string{"settings", "items", "slabs"} {
		if got := sendCommands(t, n, "stats "+section+"\r\n", "END"); !strings.HasPrefix(got, "STAT ") {
			t.Errorf("stats %s: %q", section, got)
		}
	}
}

func TestInvalidDataDirectoriesAreRejected(t *testing.T) {
	used := testConfig(t, node.StoreDisk)
	n := start(t, used)
	if _, err := node.Start(t.Context(), used); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("opened twice: %v", err)
	}
	stop(t, n)

	write := func(dir, name, text string) {
		t.Helper()
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		corrupt func(dir string)
		wantErr string
	}{
		"foreign": {func(dir string) { write(dir, "letters.txt", "mine") }, "not an Unkai data directory"},
		"newer": {func(dir string) {
			rewriteFile(t, dir, "node", fmt.Sprintf(`"format": %d`, topology.MaxFeatureLevel), `"format": 99`)
		}, "newer version"},
		"another kind": {func(dir string) { rewriteFile(t, dir, "node", `"store": "disk"`, `"store": "memory"`) }, "--store memory"},
		"flipped bit":  {func(dir string) { flipBit(t, filepath.Join(dir, "topology")) }, "corrupt"},
		"no topology":  {func(dir string) { removeFile(t, filepath.Join(dir, "topology")) }, "no file"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := testConfig(t, node.StoreDisk)
			if name != "foreign" {
				n, err := node.Start(t.Context(), cfg)
				if err != nil {
					t.Fatal(err)
				}
				stop(t, n)
			}
			c.corrupt(cfg.DataDir)
			if _, err := node.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("got error %v, want one that contains %q", err, c.wantErr)
			}
		})
	}
}

func TestPortInUseFailsBeforeCreatingDataDirectory(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	c := testConfig(t, node.StoreDisk)
	c.Listen = l.Addr().String()
	if _, err := node.Start(t.Context(), c); err == nil || !strings.Contains(err.Error(), "--listen") {
		t.Errorf("%v", err)
	}
	if _, err := os.Stat(c.DataDir); err == nil {
		t.Error("the data directory was created despite the error")
	}
}

// rewriteFile replaces text in a metadata file and updates its checksum.
func rewriteFile(t *testing.T, dir, name, from, to string) {
	t.Helper()
	path := filepath.Join(dir, name)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	body := string(b[:strings.LastIndex(string(b), "crc32c ")])
	if !strings.Contains(body, from) {
		t.Fatalf("no %q in %s", from, body)
	}
	body = strings.Replace(body, from, to, 1)
	sum := crc32.Checksum([]byte(body), crc32.MakeTable(crc32.Castagnoli))
	if err := os.WriteFile(path, fmt.Appendf([]byte(body), "crc32c %08x\n", sum), 0o600); err != nil {
		t.Fatal(err)
	}
}

func flipBit(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 4
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func removeFile(t *testing.T, path string) {
	t.Helper()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}
