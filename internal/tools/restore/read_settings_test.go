package restore

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"unkai/internal/api"
	"unkai/internal/clients/adminclient"
	"unkai/internal/health/verdict"
)

// startSettingsServer returns the address of a node that reports the replication factor n. syncStatus is
// http.StatusNotFound for release 0.8.0.
func startSettingsServer(t *testing.T, n int, isStalled bool, syncStatus int) string {
	status := api.Status{Node: "a", FaultTolerance: new(api.FaultTolerance)}
	status.FaultTolerance.Slow = []api.SlowNode{{Node: "a", Cause: "disk", Stalled: isStalled}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/v1/backup/sync":
			w.WriteHeader(syncStatus)
			_, err = w.Write([]byte("{}"))
		case "/v1/status":
			status.Verdict = verdict.New(verdict.Input{})
			err = json.NewEncoder(w).Encode(status)
		case "/v1/nodes":
			err = json.NewEncoder(w).Encode(api.NodeList{
				Nodes: make([]api.Node, 3), FaultTolerance: new(api.FaultTolerance), Verdict: verdict.New(verdict.Input{}),
			})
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

func TestOutdatedNodeSuppliesSettingsLast(t *testing.T) {
	stalled := startSettingsServer(t, 3, true, http.StatusNotFound)
	isolated := startSettingsServer(t, 1, false, http.StatusServiceUnavailable)
	healthy := startSettingsServer(t, 5, false, http.StatusOK)
	for _, c := range []struct {
		name      string
		nodes     []string
		wantN     int
		isCurrent bool
	}{
		{"stalled first", []string{stalled, healthy}, 5, true},
		{"healthy first", []string{healthy, stalled}, 5, true},
		{"isolated first", []string{isolated, healthy}, 5, true},
		{"only isolated", []string{isolated}, 1, false},
		{"only stalled", []string{stalled}, 3, false},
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
