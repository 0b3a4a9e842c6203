package memcached

import (
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// readsAccessTime reports whether a reply shows when a key was last used. Each replica tracks that on its own,
// and the keys with one hash tag share it.
func readsAccessTime(c command) bool {
	words := strings.Fields(c.text)
	hasAccessFlag := slices.Contains(words, "h") || slices.Contains(words, "l")
	return strings.HasPrefix(c.text, "me ") || (strings.HasPrefix(c.text, "mg ") && hasAccessFlag)
}

// A single node never forwards an operation, and its reads never wait for another replica. This test compares
// those paths with memcached. It has four nodes, so that the client's node is not a replica of some keys.
func TestGeneratedInCluster(t *testing.T) {
	t.Parallel()
	for name, hasHashTags := range map[string]bool{"plain": false, "hash-tags": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reference := harness.StartMemcached(t)
			c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
			c.GrowTo(4)
			node := c.Members[0]
			if hasHashTags {
				c.MustRunCLI(node, "namespace", "set", "", "--hash-tags")
			}
			gateway := c.StartGateway(node.Peer)
			gateway.AwaitLog(t, `"msg":"serving"`)
			for _, subject := range []*harness.Member{node, gateway} {
				if n := countMismatches(t, reference, subject.Process, generatedCommands()/4, readsAccessTime); n > 0 {
					t.Errorf("%d mismatches at %s", n, subject.Name)
				}
			}
		})
	}
}
