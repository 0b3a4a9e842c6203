package status

import (
	"testing"

	"unkai"
	"unkai/internal/api"
)

func TestOwnFailuresExcuseNoOthers(t *testing.T) {
	const node = unkai.NodeID(1)
	own := api.RequestsFailing.About(api.NodeProcess(node.String()), "writes fail")
	fault := api.DirectoryUnwritable.About(own.Process, "it cannot write")
	other := api.RequestsFailing.About(api.GatewayProcess("app", ":11211"), "writes fail")
	for name, tc := range map[string]struct {
		findings []api.Finding
		want     string
	}{
		"own failures":                 {[]api.Finding{own}, ""},
		"failures of another process":  {[]api.Finding{own, other}, other.Describe()},
		"a fault that may explain all": {[]api.Finding{own, fault, other}, ""},
	} {
		if got := findBlockingFinding(tc.findings, node); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
