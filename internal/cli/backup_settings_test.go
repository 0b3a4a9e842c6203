package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/clients/adminclient"
)

// startStalledProxy serves the API of a node, but reports it as stalled, with some peers that are down.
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
