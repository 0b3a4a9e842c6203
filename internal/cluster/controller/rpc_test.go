package controller

import (
	"testing"

	"unkai/internal/core/topology"
)

// Nobody is removed who may have changes that others do not. Else a node is waited for while it
// has clients or has not heard that it holds nothing, and not for ever.
func TestWhoStays(t *testing.T) {
	const epoch = 45
	for _, c := range []struct {
		name          string
		of            *NodeReport
		late, regimes bool
		want          bool
	}{
		{"it has nothing", &NodeReport{Epoch: epoch}, false, true, false},
		{"it has clients", &NodeReport{Epoch: epoch, NodeLoad: topology.NodeLoad{Clients: 1}}, false, false, true},
		{"it has had clients for long", &NodeReport{Epoch: epoch, NodeLoad: topology.NodeLoad{Clients: 1}}, true, true, false},
		{"it has changes of its own", &NodeReport{Epoch: epoch, HandoffPending: true}, true, true, true},
		{"it has not heard of it", &NodeReport{Epoch: epoch - 1}, false, false, true},
		{"it has not heard of it for long", &NodeReport{Epoch: epoch - 1}, true, false, false},
		{"it has not heard that it is to hand over", &NodeReport{Epoch: epoch - 1}, true, true, true},
		{"it does not answer", nil, false, false, true},
		{"it has not answered for long", nil, true, false, false},
		{"it may have changes and does not answer", nil, true, true, true},
	} {
		if got := c.of.isDraining(epoch, c.late, c.regimes); got != c.want {
			t.Errorf("%s: it stays is %v", c.name, got)
		}
	}
}
