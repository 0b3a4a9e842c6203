package integration_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/gateway"
	"unkai/internal/test/testenv"
)

// A gateway reads directly from the replicas and forwards only writes to a coordinator.
func TestGatewayReadsFromReplicas(t *testing.T) {
	testenv.SkipIfShort(t)
	g := startGateway(t, startMember(t, "memory", t.TempDir()), "")
	send := dialGateway(t, g)
	send("set k 7 0 1\r\nv\r\n", "STORED\r\n")
	for range 3 {
		if got := send("get k\r\n", "END\r\n"); got != "VALUE k 7 1\r\nv\r\nEND\r\n" {
			t.Errorf("%q", got)
		}
	}
	if got := send("stats\r\n", "END\r\n"); !strings.Contains(got, "STAT unkai_operations_sent 1\r\n") {
		t.Error(got)
	}
}

// A gateway lists and queries only the keys with its prefix, and strips that prefix.
func TestGatewayListsKeys(t *testing.T) {
	n := startMember(t, "memory", t.TempDir())
	all, shop := startGateway(t, n, ""), startGateway(t, n, "shop:")
	sendCommands(t, n, "set shop:s:1 0 0 14\r\n{\"user\":\"joe\"}\r\nset shop:cart 0 0 1\r\nc\r\nset s:2 0 0 14\r\n{\"user\":\"joe\"}\r\nmn\r\n", "MN\r\n")
	if _, err := n.Operator().ChangeIndexes(t.Context(), api.IndexRequest{Action: "add", Prefix: "", Field: "user"}); err != nil {
		t.Fatal(err)
	}
	for until := time.Now().Add(testTimeout); ; time.Sleep(10 * time.Millisecond) {
		indexes, err := n.Operator().Indexes(t.Context())
		if err != nil || time.Now().After(until) {
			t.Fatalf("%+v %v", indexes, err)
		}
		if indexes.Indexes[0].Progress == 1 {
			break
		}
	}
	for _, c := range []struct {
		at          *gateway.Gateway
		query, want string
	}{
		{all, "", "s:2 shop:cart shop:s:1"},
		{all, "prefix=shop:", "shop:cart shop:s:1"},
		{all, "user=joe", "s:2 shop:s:1"},
		{shop, "", "cart s:1"},
		{shop, "prefix=s:", "s:1"},
		{shop, "user=joe&values=true", "s:1"},
	} {
		var p api.KeyPage
		if err := json.Unmarshal([]byte(fetchKeyPage(t, c.at, c.query, 200)), &p); err != nil {
			t.Fatal(err)
		}
		var keys []string
		for _, k := range p.Keys {
			keys = append(keys, k.Key)
		}
		slices.Sort(keys)
		if got := strings.Join(keys, " "); got != c.want {
			t.Errorf("%q: got %q, want %q", c.query, got, c.want)
		}
	}
	if got := fetchKeyPage(t, shop, "count=true", 200); !strings.HasPrefix(got, `{"count":2,`) {
		t.Errorf("the count is %s", got)
	}
	for query, want := range map[string]string{
		"age=7":                              "unkai index add",
		"prefix=" + strings.Repeat("x", 246): "a key can have at most 250 bytes",
	} {
		if got := fetchKeyPage(t, shop, query, 400); !strings.Contains(got, want) {
			t.Errorf("%s: %s", query, got)
		}
	}
	if got := dialGateway(t, shop)("lru_crawler mgdump all\r\n", "EN\r\n"); !strings.Contains(got, "mg cart\r\n") || strings.Contains(got, "shop") {
		t.Errorf("the crawler lists %q", got)
	}
}
