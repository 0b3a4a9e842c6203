package integration_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/node"
)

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
