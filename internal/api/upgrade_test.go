package api

import (
	"strings"
	"testing"
)

// Nodes and gateways that would be cut off block the upgrade.
func TestUpgradeBlockers(t *testing.T) {
	u := UpgradeStatus{FeatureLevel: 2, NextLevel: 3, Nodes: []NodeRelease{{Node: "a", FeatureLevel: 3}, {Node: "b", FeatureLevel: 3, OldGateways: 4}, {Node: "c"}, {Node: "d", FeatureLevel: 2}}}
	reasons := strings.Join(u.Blockers(), "\n")
	for _, want := range []string{"node b () has gateways of an earlier release (4)", "node c () is unreachable", "node d () runs an earlier release"} {
		if !strings.Contains(reasons, want) {
			t.Errorf("%q is not in\n%s", want, reasons)
		}
	}
	if u.FeatureLevel = 3; strings.Contains(strings.Join(u.Blockers(), "\n"), "gateways") {
		t.Error("gateways block an upgrade that is already finished")
	}
}
