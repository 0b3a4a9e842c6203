package controller

import (
	"testing"
)

// A node that may have records to hand off is never removed. Any other node is waited for until the
// drain timeout, while it has clients or an old epoch.
func TestIsDraining(t *testing.T) {
	const epoch = 45
	for _, c := range []struct {
		name                    string
		report                  *NodeReport
		timedOut, hasNamespaces bool
		want                    bool
	}{
		{"drained", &NodeReport{Epoch: epoch}, false, true, false},
		{"clients", &NodeReport{Epoch: epoch, Clients: 1}, false, false, true},
		{"clients, timed out", &NodeReport{Epoch: epoch, Clients: 1}, true, true, false},
		{"handoff pending", &NodeReport{Epoch: epoch, HandoffPending: true}, true, true, true},
		{"old epoch", &NodeReport{Epoch: epoch - 1}, false, false, true},
		{"old epoch, timed out", &NodeReport{Epoch: epoch - 1}, true, false, false},
		{"old epoch, timed out, with namespaces", &NodeReport{Epoch: epoch - 1}, true, true, true},
		{"no response", nil, false, false, true},
		{"no response, timed out", nil, true, false, false},
		{"no response, timed out, with namespaces", nil, true, true, true},
	} {
		if got := c.report.isDraining(epoch, c.timedOut, c.hasNamespaces); got != c.want {
			t.Errorf("%s: got isDraining = %v", c.name, got)
		}
	}
}
