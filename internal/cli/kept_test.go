package cli

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

// The storage engine and sync mode are shown only if they differ between nodes.
func TestMixedStoresAreShown(t *testing.T) {
	n := &api.NodeList{Nodes: []api.Node{
		{ID: "01", Alive: true, Manager: true, Store: "disk", Sync: "always"}, {ID: "02"}, {ID: "03", Alive: true, Store: "disk", Sync: "always"},
	}}
	if got := VerboseNodeList(n); strings.Contains(got, "disk") {
		t.Errorf("%s", got)
	}
	n.Nodes[2].Sync = "off"
	if got := VerboseNodeList(n); !strings.Contains(got, "manager; disk, sync always\n") || !strings.Contains(got, "  disk, sync off\n") {
		t.Errorf("%s", got)
	}
	n.Nodes[2].Store, n.Nodes[2].Sync = "memory", ""
	if got := VerboseNodeList(n); !strings.Contains(got, "  memory\n") {
		t.Errorf("%s", got)
	}
}
