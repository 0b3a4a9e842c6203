package integration_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// queryKeys returns the keys that match a query, sorted and separated by spaces.
func queryKeys(t *testing.T, n *node.Node, query string) string {
	t.Helper()
	var p api.KeyPage
	if err := json.Unmarshal([]byte(fetchKeyPage(t, n, query, 200)), &p); err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, k := range p.Keys {
		keys = append(keys, k.Key)
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

// awaitIndexes waits until all indexes are built.
func awaitIndexes(t *testing.T, n *node.Node) {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(10 * time.Millisecond) {
		all, err := n.Operator().Indexes(t.Context())
		if err != nil || time.Now().After(until) {
			t.Fatalf("%+v %v", all, err)
		}
		if !slices.ContainsFunc(all.Indexes, func(x api.Index) bool { return x.Progress < 1 }) {
			return
		}
	}
}

// A query on a JSON field finds keys written before and after the index was added, also after a
// restart.
func TestQueryByJSONField(t *testing.T) {
	testenv.SkipIfShort(t)
	cfg := testConfig(t, node.StoreDisk)
	n := start(t, cfg)
	sendCommands(t, n, "set s:1 0 0 14\r\n{\"user\":\"joe\"}\r\nset s:2 0 0 14\r\n{\"user\":\"ann\"}\r\nset s:3 0 0 14\r\n{\"user\":\"joe\"}\r\ndelete s:3\r\nmn\r\n", "MN\r\n")
	get := func(query string, code int) string { return fetchKeyPage(t, n, query, code) }
	find := func(query string) string { return queryKeys(t, n, query) }
	if got := get("prefix=s:&user=joe", 400); !strings.Contains(got, "unkai index add s: user") {
		t.Errorf("without an index: %s", got)
	}
	index := func(action, prefix, field string) (api.IndexList, error) {
		return n.Operator().ChangeIndexes(t.Context(), api.IndexRequest{Action: action, Prefix: prefix, Field: field})
	}
	for _, field := range []string{"user", "limit"} {
		if _, err := index("add", "s:", field); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := index("add", "s:", "user"); err == nil {
		t.Error("it was added twice")
	}
	awaitIndexes(t, n)
	sendCommands(t, n, "set s:4 0 0 24\r\n{\"user\":\"joe\",\"limit\":5}\r\nmn\r\n", "MN\r\n")
	for range 2 {
		for query, want := range map[string]string{
			"prefix=s:&user=joe": "s:1 s:4", "prefix=s:1&user=joe": "s:1", "prefix=s:&user=bob": "",
			"prefix=s:1&user%3E=b&limit=1&values=true": "s:1", "prefix=s:&.limit%3C6&.limit>4": "s:4", "prefix=s:&.limit=5&user=joe": "s:4",
		} {
			if got := find(query); got != want {
				t.Errorf("%s finds %q, want %q", query, got, want)
			}
		}
		stop(t, n)
		n = start(t, cfg)
	}
	get("prefix=s:&user=joe&count=true", 400)
	if all, err := index("remove", "s:", "user"); err != nil || len(all.Indexes) != 1 {
		t.Errorf("%+v %v", all, err)
	}
	get("prefix=s:&user=joe", 400)
}

// A query finds non-JSON values by their explicit terms until a set replaces the value. Other
// operations keep the terms, which never appear in the value.
func TestQueryByExplicitTerms(t *testing.T) {
	cfg := testConfig(t, node.StoreDisk)
	n := start(t, cfg)
	setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "a:", R: 1, W: 1})
	do := func(method, key, terms, body string, code int) (value, gotTerms string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.HTTPAddr().String()+"/v1/keys/"+key, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if terms != "" {
			r.Header["Unkai-Terms"] = strings.Split(terms, "|")
		}
		w, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = w.Body.Close() }()
		b, err := io.ReadAll(w.Body)
		if err != nil || w.StatusCode != code {
			t.Errorf("%s %s %q: %s %s %v", method, key, terms, w.Status, b, err)
		}
		return string(b), w.Header.Get("Unkai-Terms")
	}
	put := func(prefix string) {
		t.Helper()
		do("PUT", prefix+"1", `user=joe, article=17| name=João`, "\x1f\x8b", 204)
		do("PUT", prefix+"2", "user=joe", "7", 204)
		do("PUT", prefix+"3", "user=joe", "x", 204)
		do("PUT", prefix+"4", "user=joe", "x", 204)
		do("PUT", prefix+"5", "user=joe", "", 204)
		sendCommands(t, n, fmt.Sprintf("set %[1]s4 0 0 1\r\ny\r\ntouch %[1]s1 1000\r\nincr %[1]s2 5\r\nappend %[1]s3 0 0 1\r\ny\r\nmn\r\n", prefix), "MN\r\n")
	}
	put("a:")
	put("s:")
	for _, field := range []string{"user", "article", "name"} {
		if _, err := n.Operator().ChangeIndexes(t.Context(), api.IndexRequest{Action: "add", Field: field}); err != nil {
			t.Fatal(err)
		}
	}
	awaitIndexes(t, n)
	put("b:") // Written after the indexes were built
	for range 2 {
		for _, prefix := range []string{"a:", "s:", "b:"} {
			for query, want := range map[string]string{"user=joe": "1 2 3 5", "article%3E16": "1", "name=Jo%C3%A3o": "1"} {
				want = prefix + strings.ReplaceAll(want, " ", " "+prefix)
				if got := queryKeys(t, n, "prefix="+prefix+"&"+query); got != want {
					t.Errorf("%s finds %q, want %q", query, got, want)
				}
			}
			for key, want := range map[string]string{"1": "\x1f\x8b", "2": "12", "3": "xy", "4": "y", "5": ""} {
				size := fmt.Sprint("HD s", len(want), "\r\n")
				if value, _ := do("GET", prefix+key, "", "", 200); value != want || sendCommands(t, n, "mg "+prefix+key+" s\r\n", "HD") != size {
					t.Errorf("%s: got %q, want %q with size reply %q", prefix+key, value, want, size)
				}
			}
			if _, gotTerms := do("GET", prefix+"1", "", "", 200); gotTerms != `user=joe, article=17, name=João` {
				t.Errorf("its terms are %q", gotTerms)
			}
			var p api.KeyPage
			if err := json.Unmarshal([]byte(fetchKeyPage(t, n, "values=true&user=joe&article=17&prefix="+prefix, 200)), &p); err != nil || len(p.Keys) != 1 || string(*p.Keys[0].Value) != "\x1f\x8b" || p.Keys[0].Size != 2 {
				t.Errorf("%+v %v", p, err)
			}
		}
		stop(t, n)
		n = start(t, cfg)
	}
	do("PUT", "s:1", "joe", "x", 400)
	do("PUT", "s:1", "user=joe", strings.Repeat("x", cfg.MaxValue), 413)
}
