package handover

import (
	"testing"

	"unkai/internal/core/topology"
)

// A new scope makes all coordinators ask for permits again. Without home zones, no change of the namespaces needs one.
func TestKeysWithOneHomeShareDefaultScope(t *testing.T) {
	for _, namespaces := range [][]topology.Namespace{nil, {{Prefix: []byte("a")}},
		{{Prefix: []byte("a")}, {Prefix: []byte("b")}}} {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top.Namespaces = namespaces
		if got := new(Table).layoutOf(&top.View).scopeOf(""); got != (scope{}) {
			t.Errorf("with the namespaces %v, the scope is %+v", namespaces, got)
		}
	}
}
