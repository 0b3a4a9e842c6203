package api

import (
	"strings"
	"testing"
)

// An upgrade is not finished over the heads of those whom that would cut off.
func TestWhatKeepsAnUpgradeFromBeingFinished(t *testing.T) {
	u := UpgradeStatus{FeatureLevel: 2, NextLevel: 3, Nodes: []NodeRelease{{Node: "a", FeatureLevel: 3}, {Node: "b", FeatureLevel: 3, OldGateways: 4}, {Node: "c"}, {Node: "d", FeatureLevel: 2}}}
	why := strings.Join(u.Blockers(), "\n")
	for _, want := range []string{"node b () has gateways of an earlier release (4)", "node c () is unreachable", "node d () runs an earlier release"} {
		if !strings.Contains(why, want) {
			t.Errorf("%q is not in\n%s", want, why)
		}
	}
	if u.FeatureLevel = 3; strings.Contains(strings.Join(u.Blockers(), "\n"), "gateways") {
		t.Error("it is finished, and gateways keep it from that")
	}
}
