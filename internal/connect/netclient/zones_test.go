package netclient

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/routes"
)

// The first replica of every key is a:1 in zone "east". The client is configured with one address.
func TestRoutingFollowsHomeAndLocal(t *testing.T) {
	for _, test := range []struct {
		name, seed string
		namespaces []routes.Namespace
		want       string
	}{
		{"no settings", "b:1", nil, "a:1"},
		{"home", "a:1", []routes.Namespace{{Home: "west"}}, "b:1"},
		{"longer prefix", "b:1", []routes.Namespace{{Home: "west"}, {Prefix: "k", Home: "east"}}, "a:1"},
		{"other prefix", "b:1", []routes.Namespace{{Prefix: "kk", Home: "west"}}, "a:1"},
		{"home without a replica", "b:1", []routes.Namespace{{Home: "north"}}, "a:1"},
		{"local", "b:1", []routes.Namespace{{Prefix: "k", Home: "east", Local: true}}, "b:1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, f := startFakes(t, []string{test.seed}, []string{"EN"}, []string{"EN"})
			f.setReplicas(2, 0, 1)
			f.mu.Lock()
			f.table.Namespaces, f.table.Nodes[0].Zone, f.table.Nodes[1].Zone = test.namespaces, "east", "west"
			f.mu.Unlock()
			time.Sleep(2 * routesInterval)
			runOp(t.Context(), c, kv.Get) // Makes the client connect to the coordinator
			f.takeReceived()
			runOp(t.Context(), c, kv.Get)
			if got := f.takeReceived(); got != test.want {
				t.Errorf("%s: the request went to %s, want %s", test.name, got, test.want)
			}
		})
	}
}
