package integration_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// Keys are listed in pages over HTTP and by lru_crawler, and binary keys are preserved.
func TestKeysAreListed(t *testing.T) {
	testenv.SkipIfShort(t)
	n := start(t, testConfig(t, node.StoreDisk))
	for _, q := range []keyRequest{
		{method: "PUT", path: "cart:1", header: "Unkai-Flags: 7\nUnkai-Max-Age: 1000", body: "one", code: 204},
		{method: "PUT", path: "cart:%FF%0A", body: "two", code: 204},
		{method: "PUT", path: "cart:3", code: 204},
		{method: "PUT", path: "stock:1", body: "four", code: 204},
		{method: "PUT", path: "cart:4", body: "gone", code: 204},
		{method: "DELETE", path: "cart:4", code: 204},
	} {
		q.do(t, n)
	}
	get := func(query string, code int) string { return fetchKeyPage(t, n, query, code) }
	found := map[string]api.Key{}
	for after := ""; ; {
		var p api.KeyPage
		if err := json.Unmarshal([]byte(get("prefix=cart:&limit=1&values=true"+after, 200)), &p); err != nil {
			t.Fatal(err)
		}
		for _, k := range p.Keys {
			found[k.Key+string(k.KeyBase64)] = k
		}
		if p.Cursor == "" {
			break
		}
		after = "&after=" + p.Cursor
	}
	one, two, three := found["cart:1"], found["cart:\xff\n"], found["cart:3"]
	if len(found) != 3 || string(*one.Value) != "one" || one.Size != 3 || one.Flags != 7 || one.MaxAge == 0 || one.MaxAge > 1000 ||
		string(*two.Value) != "two" || two.Key != "" || three.Value == nil || len(*three.Value) > 0 {
		t.Errorf("%+v", found)
	}
	if got := (keyRequest{method: "GET", path: "cart:1", code: 200}).do(t, n).Get("ETag"); got != one.ETag {
		t.Errorf("the ETag is %s, and in the list %s", got, one.ETag)
	}
	for until := time.Now().Add(testTimeout); ; { // On a stalled machine, the count is only an estimate
		got := get("count=true", 200)
		if got == `{"count":4,"within":0}`+"\n" {
			break
		}
		if time.Now().After(until) {
			t.Fatal(got)
		}
	}
	for _, query := range []string{"after=7", "limit=0", "limit=x", "values=maybe", "user=joe", "prefix=%zz", "prefix=" + strings.Repeat("x", 251)} {
		get(query, 400)
	}
	lines := strings.Split(strings.TrimSuffix(sendCommands(t, n, "lru_crawler mgdump all\r\n", "EN"), "\r\n"), "\r\n")
	if got := fmt.Sprint(len(lines)); got != "5" {
		t.Errorf("the crawler lists %q", lines)
	}
}
