package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

const nodesJSON = `{"cluster":"c1","epoch":7,"quorum":{"n":3,"r":2,"w":2},"buckets":1024,"moving":12,"survives":1,
"survival":{"writes":{"nodes":1},"reads":{"nodes":1},"away":["00000000000000bb"],"nodes":5,"buckets":1024},"nodes":[
{"id":"00000000000000aa","peer":"10.0.0.1:11011","zone":"z1","weight":1,"state":"attached","manager":true,"alive":true,"epoch":7,"replicas":1024,"present":1000,"joining":20,"leaving":4,"ideal":1250.5,"coordinates":342,"items":5,"bytes":2048,"connections":3},
{"id":"00000000000000bb","peer":"10.0.0.2:11011","weight":2,"state":"attached","alive":false,"problem":"no answer","link":{"up":false}},
{"id":"00000000000000cc","state":"attached","alive":true,"link":{"up":true,"round_trip_seconds":0.0012345,"open":17}},
{"id":"00000000000000dd","state":"leaving","alive":true,"connections":1},
{"id":"00000000000000ee","state":"leaving","alive":true,"connections":24}]}`

func TestNodes(t *testing.T) {
	s := newTestApp()
	if code := s.run("nodes", "--verbose", "--http", serveRoute(t, "/v1/nodes", 200, nodesJSON)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "cluster c1, epoch 7, N:R:W 3:2:2", "12 migrating", "tolerates 1 node failure",
		"00000000000000aa", "z1", "342", "2.0 KiB", "manager", "attached, down", "no answer", "1000+20-4", "80 %", "1.23ms", "17", "down",
		"drained, but still has 1 client\n", "drained, but still has 24 clients")
	s = newTestApp()
	const unavailable = `{"survival":{"unavailable":3,"buckets":16}}`
	if code := s.run("nodes", "--json", "--http", serveRoute(t, "/v1/nodes", 200, unavailable)); code != 4 {
		t.Errorf("exit code %d with unavailable buckets", code)
	}
	checkContains(t, "stderr", s.err.String(), "3 of 16 buckets are unavailable")
	s = newTestApp()
	if code := s.run("nodes", "--http", serveRoute(t, "/v1/nodes", 500, "oops")); code != 1 {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "500")
}

const forecastNodesJSON = `{"cluster":"c","epoch":9,"quorum":{"n":3,"r":2,"w":2},"buckets":64,"moving":3,"survives":1,"auto_replace_seconds":90,
"job":{"id":4,"kind":"attach","nodes":["0e"],"state":"running"},
"nodes":[
{"id":"0a","peer":"h1:1","state":"attached","alive":true,"manager":true,"present":40,"ideal":48,"link":null},
{"id":"0b","peer":"h2:1","state":"attached","alive":false,"manager":true,"problem":"no connection to that node","prospect":{"node":"0b","do":"replace","by":"0c","seconds":75}},
{"id":"0c","peer":"h2:1","state":"recognised","alive":true,"prospect":{"node":"0c","do":"attach","why":"node 0b is away"}},
{"id":"0d","peer":"h4:1","state":"recognised","alive":true,"manual":true},
{"id":"0e","peer":"h5:1","state":"attached","alive":true,"present":4,"joining":44,"ideal":48}]}`

// Each row has all notes on its node, separated by semicolons.
func TestVerboseNodesShowNotes(t *testing.T) {
	f := startFakeNode(t, func(string, string, int) (int, string) { return 200, forecastNodesJSON })
	s := newTestApp()
	if code := s.run("nodes", "--verbose", "--http", f.address); code != 0 {
		t.Fatal(code, s.err.String())
	}
	rows := map[string]string{}
	for line := range strings.SplitSeq(s.out.String(), "\n") {
		if f := strings.Fields(line); len(f) > 0 {
			rows[f[0]] = strings.Join(f, " ")
		}
	}
	for id, want := range map[string]string{
		"NODE": `QUEUE NOTE$`,
		"0a":   ` - manager$`,
		"0b":   ` attached, down .* manager; no connection to that node; will be replaced by node 0c automatically in 1m15s$`,
		"0c":   ` recognised .* cannot be attached automatically: node 0b is away; empty, and at the address of 0b; if that node's disk is lost, run 'unkai replace 0b 0c --disk-lost'$`,
		"0d":   ` recognised, waiting for 'unkai attach' .*-$`,
		"0e":   ` attaching 0 4\+44 8 % `,
	} {
		if !regexp.MustCompile(want).MatchString(rows[id]) {
			t.Errorf("%s: %q, want %q", id, rows[id], want)
		}
	}
}

// The command reads its credentials once, so another attempt would be rejected too.
func TestNodesWaitEndsAtRejectedLogin(t *testing.T) {
	const ready = `{"nodes": [{"id": "a", "state": "attached", "alive": true}]}`
	for _, c := range []struct {
		status   int
		code     errcode.Code
		exitCode int
	}{
		{http.StatusUnauthorized, errcode.Unauthenticated, exitFailed},
		{http.StatusForbidden, errcode.PermissionDenied, exitFailed},
		{http.StatusServiceUnavailable, errcode.NotReady, exitOK},
	} {
		t.Run(string(c.code), func(t *testing.T) {
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if requests.Add(1) == 1 {
					w.Header().Set(api.CodeHeader, string(c.code))
					http.Error(w, "rejected", c.status)
					return
				}
				_, _ = io.WriteString(w, addVerdict(t, "/v1/nodes", ready)) // The command reports a short response
			}))
			defer server.Close()
			runExpecting(t, c.exitCode, "nodes", "--wait", "1", "--http", server.Listener.Addr().String())
		})
	}
}
