package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"unkai/internal/api"
	"unkai/internal/clients/adminclient"
	"unkai/internal/node"
)

// startStalledProxy serves the API of a node of release 0.8.0 that is stalled, and whose peers are down.
func startStalledProxy(t *testing.T, address string, peers int) string {
	client := adminclient.Client{Address: address}
	status, _, err := client.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	status.FaultTolerance = new(api.FaultTolerance)
	status.FaultTolerance.Slow = []api.SlowNode{{Node: status.Node, Cause: "disk", Stalled: true}}
	list, _, err := client.Nodes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	list.Nodes = make([]api.Node, 1+peers)

	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
	mux.Handle("/v1/backup/sync", http.NotFoundHandler())
	for path, body := range map[string]any{"/v1/status": status, "/v1/nodes": list} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if err := json.NewEncoder(w).Encode(body); err != nil {
				t.Error(err)
			}
		})
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// A stalled node may have missed a change of the settings, unless it is the only node.
func TestBackupWithOutdatedSettingsFails(t *testing.T) {
	address := startNode(t).HTTPAddr().String()
	for peers, want := range map[int]int{0: exitOK, 2: exitFailed} {
		app := newTestApp()
		code := app.run("backup", filepath.Join(t.TempDir(), "backup"), "--json", "--http", startStalledProxy(t, address, peers))
		if code != want || strings.Contains(app.err.String(), "stalled") != (want == exitFailed) {
			t.Errorf("%d peers: exit code %d: %s", peers, code, app.err.String())
		}
	}
}

// changeDuringBackup returns the flag for a proxy that runs a command before it forwards the first request for keys.
func changeDuringBackup(t *testing.T, n *node.Node, args ...string) string {
	var once sync.Once
	return startRejectingProxy(t, n, func(r *http.Request) bool {
		if r.URL.Path == "/v1/backup" {
			once.Do(func() {
				if code := newTestApp().run(append(args, httpFlag(n))...); code != exitOK {
					t.Errorf("%q: exit code %d", args, code)
				}
			})
		}
		return false
	})
}

func TestSettingsChangeDuringBackup(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	runExpecting(t, exitOK, "backup", dir, changeDuringBackup(t, n, "user", "add", "joe", "--can=read"))
	checkContains(t, "the backup", runExpecting(t, exitOK, "restore", dir, "--dry-run"), "1 user")

	output := runExpecting(t, exitFailed, "backup", "-", changeDuringBackup(t, n, "user", "add", "ann", "--can=read"))
	checkContains(t, "the error", output, "have changed")

	convert := changeDuringBackup(t, n, "namespace", "set", "limit:", "--hash-tags", "--yes")
	checkContains(t, "the error", runExpecting(t, exitFailed, "backup", dir, convert), "--hash-tags")
	checkContains(t, "the backup", runExpecting(t, exitOK, "restore", dir, "--dry-run"), "0 namespaces")
	checkContains(t, "the output", runExpecting(t, exitOK, "backup", dir, httpFlag(n)), "1 namespace")
}
