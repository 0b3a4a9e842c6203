package cli

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/gateway"
	"unkai/internal/node"
)

// startReportingGateway starts a gateway without an HTTP port, and waits for its first report.
func startReportingGateway(t *testing.T, n *node.Node) *gateway.Gateway {
	t.Helper()
	cfg := gateway.DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = []string{n.PeerAddr()}, "127.0.0.1:0", "", slog.New(slog.DiscardHandler)
	cfg.Launch.Settings = []api.Setting{{Name: "max-value", Value: "3MiB"}}
	g, err := gateway.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := g.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	for range wait.Ticks(t.Context().Done(), 10*time.Millisecond) {
		list, _, err := clientOf(n).Nodes(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if len(list.GatewayList) > 0 && list.GatewayList[0].Report != nil {
			break
		}
	}
	return g
}

// readArchive returns the files of a private archive, without the names of the processes in their paths.
func readArchive(t *testing.T, name string) map[string]string {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if info, err := f.Stat(); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the archive is not private: %v", err)
	}
	text, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for archive := tar.NewReader(text); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		contents, readErr := io.ReadAll(archive)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		files[strings.Split(header.Name, "/")[1]+"/"+path.Base(header.Name)] += string(contents)
	}
}

func TestDebugCollectsProcessesWithoutSecrets(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	g := startReportingGateway(t, n)
	sendMemcached(t, g.ClientAddr().String(), "set PRIVATEKEY 0 0 12\r\nPRIVATEVALUE\r\n"+strings.Repeat("get PRIVATEKEY\r\n", 100)+"mn", "MN")
	ops, watcher := addLogin(t, n, "ops", "PRIVATEPASSWORD", "operate", "read"), addLogin(t, n, "watcher", "word", "monitor")
	changeUser(t, n, "require", "")
	runExpecting(t, exitOK, "keys", "PRIVATEKEY", httpFlag(n), ops)

	for _, withKeys := range []bool{false, true} {
		name := filepath.Join(dir, fmt.Sprint(withKeys))
		checkContains(t, "the output", runExpecting(t, exitOK, "debug", name, fmt.Sprint("--keys=", withKeys), httpFlag(n), ops), "1 node, 1 gateway")
		files := readArchive(t, name)
		for _, kind := range []string{"nodes/", "gateways/"} {
			checkContains(t, kind, files[kind+"status.json"]+files[kind+"metrics.txt"]+files[kind+"goroutines.txt"], `"ready": true`, "unkai_ready 1", "goroutine profile")
		}
		checkContains(t, "the settings", files["gateways/settings.json"], "3MiB")
		checkContains(t, "the events", files["nodes/events.json"], "list keys")
		if hasKey := strings.Contains(files["cluster/hot.json"], "PRIVATEKEY"); hasKey != withKeys {
			t.Errorf("--keys=%v: %s", withKeys, files["cluster/hot.json"])
		}
		for file, text := range files {
			if withKeys {
				text = strings.ReplaceAll(text, "PRIVATEKEY", "")
			}
			if strings.Contains(text, "PRIVATE") || strings.Contains(text, "$2a$") {
				t.Errorf("--keys=%v: %s has private data:\n%s", withKeys, file, text)
			}
		}
	}

	checkContains(t, "the error", runExpecting(t, exitUsage, "debug", filepath.Join(dir, "true"), httpFlag(n), ops), "exists")
	checkContains(t, "the error", runExpecting(t, exitFailed, "debug", filepath.Join(dir, "a", "b"), httpFlag(n), ops), "no such file")
	checkContains(t, "the error", runExpecting(t, exitFailed, "debug", filepath.Join(dir, "denied"), httpFlag(n), watcher), "may not operate")
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
		t.Errorf("the directory has %v (%v)", entries, err)
	}
}
