package restore

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"unkai/internal/api"
	"unkai/internal/clients/adminclient"
)

// startSettingsServer returns the address of a node that reports the replication factor n.
func startSettingsServer(t *testing.T, n int, isStalled bool) string {
	status := api.Status{Node: "a", FaultTolerance: new(api.FaultTolerance)}
	status.FaultTolerance.Slow = []api.SlowNode{{Node: "a", Cause: "disk", Stalled: isStalled}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/v1/status":
			err = json.NewEncoder(w).Encode(status)
		case "/v1/nodes":
			err = json.NewEncoder(w).Encode(api.NodeList{Nodes: make([]api.Node, 3)})
		case "/v1/namespaces":
			err = json.NewEncoder(w).Encode(api.NamespaceList{N: n})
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

func TestStalledNodeSuppliesSettingsLast(t *testing.T) {
	stalled := startSettingsServer(t, 3, true)
	healthy := startSettingsServer(t, 5, false)
	for _, c := range []struct {
		name      string
		nodes     []string
		wantN     int
		isCurrent bool
	}{
		{"stalled first", []string{stalled, healthy}, 5, true},
		{"healthy first", []string{healthy, stalled}, 5, true},
		{"only stalled", []string{stalled}, 3, false},
	} {
		s, isCurrent, err := ReadClusterSettings(t.Context(), adminclient.Client{}, c.nodes)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if s.N != c.wantN || isCurrent != c.isCurrent {
			t.Errorf("%s: got N=%d, current %v", c.name, s.N, isCurrent)
		}
	}
}
