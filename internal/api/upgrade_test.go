package api

import (
	"strings"
	"testing"
)

// An upgrade is not finished over the heads of those whom that would cut off.
func TestWhatKeepsAnUpgradeFromBeingFinished(t *testing.T) {
	u := Upgrade{Level: 2, Next: 3, Nodes: []NodeRelease{{Node: "a", Level: 3}, {Node: "b", Level: 3, OldGateways: 4}, {Node: "c"}, {Node: "d", Level: 2}}}
	why := strings.Join(u.Missing(), "\n")
	for _, want := range []string{"node b () has gateways of an earlier release (4)", "node c () is unreachable", "node d () runs an earlier release"} {
		if !strings.Contains(why, want) {
			t.Errorf("%q is not in\n%s", want, why)
		}
	}
	if u.Level = 3; strings.Contains(strings.Join(u.Missing(), "\n"), "gateways") {
		t.Error("it is finished, and gateways keep it from that")
	}
}
