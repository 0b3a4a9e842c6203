package security

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestLogsHoldNoKeyNames(t *testing.T) {
	t.Parallel()
	const token = "s3cr3t"
	nodeRedis, gatewayRedis := harness.FreeAddr(t), harness.FreeAddr(t)
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16", "--redis", nodeRedis}}
	c.GrowTo(1)
	node := c.Members[0]
	gateway := c.StartGateway(node.Peer, "--redis", gatewayRedis, "--prefix", "shop:", "--log-level", "debug")
	c.MustRunCLI(node, "namespace", "set", "session:", "--max-ttl", "1h")
	for server, redis := range map[*harness.Member]string{node: nodeRedis, gateway: gatewayRedis} {
		harness.QueryOnce(t, redis, "SET", "session:"+token, "1")
		harness.QueryOnce(t, redis, "KEYS", "session:"+token)
		harness.QueryOnce(t, redis, "KEYS", token+":*")
		harness.QueryOnce(t, redis, "SCAN", "0", "MATCH", "cart:"+token+"*")
		c.MustRunCLI(server, "keys", "user:"+token)
		c.MustRunCLI(server, "delete", "--prefix", "cart:"+token, "--yes")
		server.AwaitLog(t, `"action":"delete prefix"`)
	}
	c.MustRunCLI(node, "export", "session:"+token)
	node.AwaitLog(t, `"action":"export keys"`)
	for _, server := range []*harness.Member{node, gateway} {
		for line := range strings.Lines(server.Output.String()) {
			if strings.Contains(line, token) {
				t.Fatalf("%s logged %s", server.Name, line)
			}
		}
	}
	node.AwaitLog(t, `"action":"list keys","target":"session:…"`)
	node.AwaitLog(t, `"action":"delete prefix","target":"cart:…"`)

	// The recent events show a prefix to the users who may read its keys.
	harness.Eventually(t, "the node has the gateway's events", func() error {
		if _, events := get(t, "http://"+node.HTTPAddr+"/v1/events", ""); strings.Count(events, `"delete prefix"`) < 2 {
			return harness.ErrNotYet
		}
		return nil
	})
	// An export requests its parts concurrently. It has a second event if another part overtakes the first.
	_, allEvents := get(t, "http://"+node.HTTPAddr+"/v1/events", "")
	exports := strings.Count(allEvents, `"export keys"`)
	for _, test := range []struct {
		flags []string
		want  int // The events that show the token
	}{
		{[]string{"--can", "operate"}, 0},
		{[]string{"--can", "operate,read", "--prefix", "user:"}, 1}, // The gateway's keys have another prefix
		{[]string{"--can", "operate,read"}, 10 + exports},
	} {
		file := filepath.Join(t.TempDir(), "login")
		c.MustRunCLI(node, append([]string{"user", "add", "ops", "--save", file}, test.flags...)...)
		login, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		_, events := get(t, "http://"+strings.TrimSpace(string(login))+"@"+node.HTTPAddr+"/v1/events", "")
		if got := strings.Count(events, token); got != test.want {
			t.Errorf("%v: %d events show the token, want %d: %s", test.flags, got, test.want, events)
		}
		c.MustRunCLI(node, "user", "remove", "ops", "--yes")
	}
	if _, report := get(t, "http://"+node.HTTPAddr+"/v1/debug", ""); strings.Contains(report, token) {
		t.Error("the diagnostics hold the token")
	}
}
