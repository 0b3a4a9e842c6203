package integration_test

import (
	"net/http"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// The configuration and the API both reject zone names that contain a newline or are too long.
func TestInvalidZoneNamesAreRejected(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		for _, zone := range []string{"a\nb", strings.Repeat("z", 65)} {
			c := node.DefaultConfig()
			if c.Zone = zone; c.Validate() == nil {
				t.Errorf("a node starts with zone %q", zone)
			}
			n := startWith(t, func(c *node.Config) { c.Zone = "a" })
			for _, path := range []string{"/v1/plan", "/v1/jobs"} {
				code, text := post(t, n, path, api.JobRequest{Kind: "weigh", Nodes: []string{n.ID().String()}, Zone: &zone}, nil)
				if code != http.StatusBadRequest || !strings.Contains(text, "zone name") {
					t.Errorf("%s, zone %q: %d %s", path, zone, code, text)
				}
			}
		}
	})
}
