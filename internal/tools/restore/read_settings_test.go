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

// settingsNode describes a node whose replication factor n identifies its settings.
type settingsNode struct {
	n            int
	syncStatus   int // http.StatusNotFound for release 0.8.0
	epoch        uint32
	isStalled    bool
	downManagers int // Of three
}

// start returns the address of the node.
func (node settingsNode) start(t *testing.T) string {
	status := api.Status{Node: "a", Epoch: node.epoch, FaultTolerance: new(api.FaultTolerance)}
	status.FaultTolerance.Slow = []api.SlowNode{{Node: "a", Cause: "disk", Stalled: node.isStalled}}
	members := make([]api.Node, 3)
	for i := range members {
		members[i] = api.Node{Manager: true, Alive: i >= node.downManagers}
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/v1/backup/sync":
			w.WriteHeader(node.syncStatus)
			_, err = w.Write([]byte("{}"))
		case "/v1/status":
			status.Verdict = verdict.New(verdict.Input{})
			err = json.NewEncoder(w).Encode(status)
		case "/v1/nodes":
			err = json.NewEncoder(w).Encode(api.NodeList{
				Nodes: members, FaultTolerance: new(api.FaultTolerance), Verdict: verdict.New(verdict.Input{}),
			})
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
	stalled := settingsNode{n: 3, syncStatus: http.StatusNotFound, isStalled: true}.start(t)
	isolated := settingsNode{n: 1, syncStatus: http.StatusServiceUnavailable}.start(t)
	healthy := settingsNode{n: 5, syncStatus: http.StatusOK}.start(t)
	old := settingsNode{n: 6, syncStatus: http.StatusNotFound, epoch: 9, downManagers: 1}.start(t)
	oldBehind := settingsNode{n: 7, syncStatus: http.StatusNotFound, epoch: 8}.start(t)
	oldIsolated := settingsNode{n: 8, syncStatus: http.StatusNotFound, epoch: 8, downManagers: 2}.start(t)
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
		{"old first", []string{oldBehind, healthy}, 5, true},
		{"only old", []string{oldBehind, old, oldBehind}, 6, true},
		{"old and isolated", []string{isolated, old, oldIsolated}, 6, true},
		{"only old and isolated", []string{oldIsolated}, 8, false},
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
