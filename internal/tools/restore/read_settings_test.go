package restore

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
)

// settingsNode describes a node whose replication factor n identifies its settings.
type settingsNode struct {
	n          int
	syncStatus int
}

// start returns the address of the node.
func (node settingsNode) start(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/v1/backup/sync":
			w.WriteHeader(node.syncStatus)
			_, err = w.Write([]byte("{}"))
		case "/v1/namespaces":
			err = json.NewEncoder(w).Encode(api.NamespaceList{N: node.n})
		default:
			_, err = w.Write([]byte("{}"))
		}
		if err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestOutdatedNodeSuppliesSettingsLast(t *testing.T) {
	isolated := settingsNode{n: 1, syncStatus: http.StatusServiceUnavailable}.start(t)
	healthy := settingsNode{n: 5, syncStatus: http.StatusOK}.start(t)
	for _, c := range []struct {
		name      string
		nodes     []string
		wantN     int
		isCurrent bool
	}{
		{"healthy first", []string{healthy, isolated}, 5, true},
		{"isolated first", []string{isolated, healthy}, 5, true},
		{"only isolated", []string{isolated}, 1, false},
	} {
		s, err := ReadClusterSettings(t.Context(), adminclient.Client{}, c.nodes)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if s.N != c.wantN || s.MayBeOutdated == c.isCurrent {
			t.Errorf("%s: got N=%d, may be outdated: %v", c.name, s.N, s.MayBeOutdated)
		}
	}
}
