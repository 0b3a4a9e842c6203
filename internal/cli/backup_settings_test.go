package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// startUnconfirmedProxy returns the flag for a proxy whose node reaches no majority of the managers.
func startUnconfirmedProxy(t *testing.T, n *node.Node) string {
	address := n.HTTPAddr().String()
	list, _, err := adminclient.Client{Address: address}.Nodes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	list.Nodes = make([]api.Node, 1) // The command must not learn the node's own address

	mux := http.NewServeMux()
	mux.Handle("/", testenv.NewTransparentProxy(address))
	mux.HandleFunc("/v1/backup/sync", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no majority", http.StatusServiceUnavailable)
	})
	mux.HandleFunc("/v1/nodes", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(list); err != nil {
			t.Error(err)
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return "--http=" + server.Listener.Addr().String()
}

func TestBackupWithOutdatedSettingsFails(t *testing.T) {
	output := runExpecting(t, exitFailed, "backup", t.TempDir(), startUnconfirmedProxy(t, startNode(t)))
	checkContains(t, "the error", output, "may be outdated")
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
