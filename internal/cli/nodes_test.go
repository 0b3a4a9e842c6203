package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// serveRoute starts an HTTP server with a fixed response for one path, and returns its address.
func serveRoute(t *testing.T, path string, code int, body string) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/nodes" && path != r.URL.Path { // Commands look up node names here
			http.NotFound(w, r)
			return
		}
		if r.URL.Path != path {
			t.Errorf("unexpected request for %s", r.URL)
		}
		w.WriteHeader(code)
		_, _ = w.Write([]byte(body)) // The command under test reports a short response
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

const nodesJSON = `{"cluster":"c1","epoch":7,"quorum":{"n":3,"r":2,"w":2},"buckets":1024,"moving":12,"survives":1,"nodes":[
{"id":"00000000000000aa","peer":"10.0.0.1:11011","zone":"z1","weight":1,"state":"attached","manager":true,"alive":true,"epoch":7,"replicas":1024,"present":1000,"joining":20,"leaving":4,"ideal":1250.5,"coordinates":342,"items":5,"bytes":2048,"connections":3},
{"id":"00000000000000bb","peer":"10.0.0.2:11011","weight":2,"state":"attached","alive":false,"problem":"no answer","link":{"up":false}},
{"id":"00000000000000cc","state":"attached","alive":true,"link":{"up":true,"round_trip_seconds":0.0012345,"open":17}},
{"id":"00000000000000dd","state":"leaving","alive":true,"connections":1},
{"id":"00000000000000ee","state":"leaving","alive":true,"connections":24}]}`

const explainJSON = `{"key":"cart:7","bucket":5,"epoch":7,"hash":"ff","coordinator":"00000000000000aa","held":[
{"node":"00000000000000aa","exists":true,"ballot":"6008666946560.1","promise":"6008666947584.1","epoch":7,"cas":393783997009756161,"expiry":1700000000000,"size":5,"checksum":"c9420e5d"},
{"node":"00000000000000bb","tombstone":true,"ballot":"6008666946559.2","promise":"6008666946559.2","epoch":7,"checksum":"00000000"},
{"node":"00000000000000cc","error":"no connection"}]}`

func TestNodes(t *testing.T) {
	s := newTestApp()
	if code := s.run("nodes", "--verbose", "--http", serveRoute(t, "/v1/nodes", 200, nodesJSON)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "cluster c1, epoch 7, N:R:W 3:2:2", "12 migrating", "tolerates 1 node failure",
		"00000000000000aa", "z1", "342", "2.0 KiB", "manager", "attached, down", "no answer", "1000+20-4", "80 %", "1.23ms", "17", "down",
		"drained, but still has 1 client\n", "drained, but still has 24 clients")
	s = newTestApp()
	if code := s.run("nodes", "--json", "--http", serveRoute(t, "/v1/nodes", 200, `{"unavailable":3,"buckets":16}`)); code != 4 {
		t.Errorf("exit code %d with unavailable buckets", code)
	}
	checkContains(t, "stderr", s.err.String(), "3 of 16 buckets are unavailable")
	s = newTestApp()
	if code := s.run("nodes", "--http", serveRoute(t, "/v1/nodes", 500, "oops")); code != 1 {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "500")
}

func TestLocateAndExplain(t *testing.T) {
	s := newTestApp()
	if code := s.run("explain", "cart:7", "--http", serveRoute(t, "/v1/explain", 200, explainJSON)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "cart:7: bucket 5", "an item", "6008666946560.1", "2023-11-14T22:13:20Z", "c9420e5d", "a tombstone", "DIFFERS", "no connection")
	for line := range strings.Lines(s.out.String()) {
		if Width(strings.TrimSuffix(line, "\n")) > Columns {
			t.Errorf("wider than a terminal: %s", line)
		}
	}
	s = newTestApp()
	if code := s.run("locate", "a b", "c", "--http", serveRoute(t, "/v1/locate", 200, `{"key":"a b","bucket":4,"replicas":["n1","n2"],"joining":["n2","n3"],"coordinator":"n1"}`)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "a b: bucket 4\n  n1  coordinator  leaving\n  n2\n  n3  joining\n")
	s = newTestApp()
	if code := s.run("locate"); code != 2 {
		t.Errorf("without a key: exit code %d", code)
	}
}

func TestVerifyRejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{{"verify", "--clients", "0"}, {"verify", "--duration", "0s"}, {"verify", "x"}} {
		if code := newTestApp().run(args...); code != 2 {
			t.Errorf("%v: exit code %d", args, code)
		}
	}
	s := newTestApp()
	if code := s.run("verify", "--endpoints", "127.0.0.1:1", "--duration", "50ms"); code != 1 {
		t.Errorf("unreachable endpoint: exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "no operation completed")
}
