package integration_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// Nodes report their kind of store, and a plan warns about a node that is less durable than the
// others.
func TestPlanWarnsAboutMemoryNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		first := startWith(t, func(c *node.Config) { c.Store = node.StoreDisk })
		second := startWith(t, withManualAttach, first.PeerAddr())
		var stores []string
		for _, m := range fetchNodes(t, first).Nodes {
			kind := strings.TrimSpace(m.Store + " " + m.Sync)
			if (kind == "memory") != (m.ID == second.ID().String()) {
				t.Errorf("%s: %s", m.ID, kind)
			}
			stores = append(stores, kind)
		}
		if slices.Sort(stores); !slices.Equal(stores, []string{"disk always", "memory"}) {
			t.Errorf("%q", stores)
		}
		var p api.Plan
		if code, text := post(t, first, "/v1/plan", api.JobRequest{Kind: "attach", Nodes: []string{second.ID().String()}}, &p); code != http.StatusOK {
			t.Fatal(code, text)
		}
		if !slices.ContainsFunc(p.Warnings, func(w string) bool {
			return strings.HasPrefix(w, "node "+second.ID().String()+" can lose all its data when its process exits")
		}) {
			t.Errorf("%q", p.Warnings)
		}
	})
}
