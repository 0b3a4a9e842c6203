package redis

import (
	"regexp"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestHashTagsWarningLeadsToTheGroup(t *testing.T) {
	t.Parallel()
	node, client := harness.StartNodeWithRedisClient(t, "--max-value", "64KiB")
	harness.RunUnkaiWithInput(t, "", "namespace", "set", "cart:", "--hash-tags", "--http", node.HTTPAddr)
	client.Want("SET cart:{other} v; SETRANGE cart:{joe} 55000 x", ":55001")
	_, status := node.HTTPGet(t, "/v1/status")
	path := regexp.MustCompile(`/v1/keys\?after=[-0-9a-f]+`).FindString(status)
	if path == "" || !strings.Contains(status, `under \"cart:\"`) || strings.Contains(status, "joe") {
		t.Fatalf("the warning must name the namespace and a listing, but no key: %s", status)
	}
	if _, keys := node.HTTPGet(t, path); !strings.Contains(keys, "cart:{joe}") || strings.Contains(keys, "other") {
		t.Errorf("%s lists %s", path, keys)
	}
}
