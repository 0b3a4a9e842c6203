package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf8"

	"unkai/internal/cli/render"
)

// The default output fits a terminal, and the status shows only problems.
func TestDefaultOutputFitsTerminal(t *testing.T) {
	const (
		dead = `{"nodes":3,"away":["00000000000000bb"],"needed":["00000000000000aa","00000000000000cc"],"writes":{"nodes":0},"reads":{"nodes":0},"buckets":64}`
		all  = `{"buckets":64,"gateways":2,"survival":` + dead + `,"job":{"id":4,"kind":"replace","nodes":["00000000000000bb","00000000000000dd"],"peers":["10.0.0.2:11011","10.0.0.4:11011"],"state":"running","progress":0.28,
"slowed":[{"node":"00000000000000cc","bytes_per_second":4194304,"strain":2.31}]},"nodes":[
{"id":"00000000000000aa","peer":"10.0.0.1:11011","zone":"rack-1","state":"attached","alive":true,"present":64,"items":1234567890,"used":10,"limit":1000,"connections":12},
{"id":"00000000000000bb","peer":"10.0.0.2:11011","zone":"rack-2\u001b[31m","state":"attached","present":64,"prospect":{"node":"00000000000000bb","do":"replace","by":"00000000000000dd","seconds":75}},
{"id":"00000000000000cc","peer":"10.0.0.3:11011","zone":"a zone with a long name","state":"attached",
"alive":true,"present":64,"finding":"store_full","problem":"FULL: it refuses growth","used":1000,"limit":1000},
{"id":"00000000000000dd","peer":"10.0.0.4:11011","state":"recognised","alive":true,"joining":64}]}`
	)
	f := startFakeNode(t, func(path, _ string, _ int) (int, string) {
		switch path {
		case "GET /v1/nodes":
			return 200, all
		case "GET /v1/status":
			return 200, `{"ready":true,"state":"serving","store":{"kind":"disk"},"survival":` + dead + `,
"prospects":[{"node":"00000000000000bb","do":"replace","by":"00000000000000dd","seconds":75}],
"next_step":{"text":"start 00000000000000bb; if it is permanently lost, start an empty node with --join to replace it"}}`
		case "GET /v1/locate":
			return 200, `{"key":"cart:7","bucket":5,"replicas":["00000000000000aa","00000000000000bb","00000000000000cc"],"joining":["00000000000000aa","00000000000000dd","00000000000000cc"],"coordinator":"00000000000000aa"}`
		}
		return serveDetachJob(path, "", 0)
	})
	for command, want := range map[string]string{
		"status": `DEGRADED: 1 of 3 nodes is down (10.0.0.2:11011)
  next step: start 10.0.0.2:11011; if it is permanently lost, start an empty
    node with --join to replace it
  all keys are available; tolerates 0 node failures
automatic  node 10.0.0.2:11011 will be replaced by node 10.0.0.4:11011
           automatically in 1m15s; watch it with 'unkai jobs'
           [change_pending]
`,
		"nodes": `DEGRADED: 1 of 3 nodes is down (10.0.0.2:11011)
all keys are available; tolerates 0 node failures; gateways: 2
job 4, running: replace 10.0.0.2:11011 with 10.0.0.4:11011
  [████████░░░░░░░░░░░░░░░░░░░░░░]  28 %  0 of 0 replicas, 0 B
  slowed: node 10.0.0.3:11011 is limited to 4.0 MiB/s: client latency is 2.3
    times its level before the job

NODE            ZONE              STATE      BUCKETS  USED       ITEMS  CLIENTS
10.0.0.2:11011  "rack-2\x1b[31m"  ✕ down          64     -           -        -
10.0.0.3:11011  a zone with a l…  ! full          64  100%           0        0
10.0.0.4:11011  -                 ◐ filling     0+64     -           0        0
10.0.0.1:11011  rack-1            ok              64    1%  1234567890       12

10.0.0.2:11011: will be replaced by node 10.0.0.4:11011 automatically in 1m15s
10.0.0.3:11011: FULL: it refuses growth
`,
		"jobs": `throttle: 1.0 MiB/s per node
job 4, running: detach 10.0.0.2:11011
  [███████████████░░░░░░░░░░░░░░░]  50 %  6 of 12 replicas, 1.5 KiB, 1m30s left
  waiting for 5 buckets to be copied to their new replicas
  slowed: node 10.0.0.3:11011 is limited to 4.0 MiB/s: client latency is 2.3
    times its level before the job
  slowed: node 10.0.0.4:11011 is limited to 1.0 MiB/s: a receiving node has a
    slow disk
  slowed: node 00000000000000ee is limited to 1.0 MiB/s: probing for the highest
    rate that does not raise client latency

JOB  START (UTC)  TOOK  MOVED  CHANGE
3    11-14 22:13  4s    11 B   set the weight of 10.0.0.1:11011 to 3: done
                                 (automatic)
`,
		"plan detach bb": `detach 10.0.0.2:11011: 10 buckets move (12 new replicas, an estimated 3.0 KiB)
tolerates: 1 node failure before, 0 node failures during, 0 node failures after
           2 zone failures before, 1 zone failure during, 0 zone failures after
N:R:W:     3:2:2 before, 2:2:2 after
time:      about 1m15s at the throttle of 1.0 MiB/s per node; longer if client
           load or slow disks limit the rate
WARNING:   afterwards 0 nodes may fail, instead of 1
`,
		"locate cart:7": `cart:7: bucket 5
  10.0.0.1:11011  coordinator
  10.0.0.2:11011  leaving
  10.0.0.3:11011
  10.0.0.4:11011  joining
`,
	} {
		s := newTestApp()
		s.terminal = true
		if code := s.run(append(strings.Fields(command), "--http", f.address)...); code != 0 {
			t.Errorf("%s: exit code %d: %s", command, code, s.err.String())
		}
		if s.out.String() != want {
			t.Errorf("%s:\n%s\nwant\n%s", command, s.out.String(), want)
		}
		for line := range strings.SplitSeq(s.out.String(), "\n") {
			if n := utf8.RuneCountInString(line); n > render.Columns {
				t.Errorf("%s: %d columns: %s", command, n, line)
			}
		}
	}
	s := newTestApp()
	s.run("status", "--http", serveRoute(t, "/v1/status", 200, `{"ready":true,"state":"serving","store":{"kind":"disk"},"survival":{"nodes":3,"writes":{"nodes":1},"reads":{"nodes":1},"restart_safe":true}}`))
	if got := s.out.String(); got != "healthy: 3 nodes, tolerates 1 node failure\n" {
		t.Errorf("a healthy cluster is not one line:\n%s", got)
	}
}

// A node of an earlier release sends U+009B raw, in JSON and in errors.
func TestOutputHasNoRawControlCharacters(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/keys" || r.URL.Query().Has("count") {
			http.Error(w, "k\u009b2J\x1b[2J", http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("{\"keys\":[{\"key\":\"k\u009b2J\"}]}"))
	}))
	defer node.Close()
	for _, args := range []string{"keys", "keys --json", "keys --count"} {
		s := newTestApp()
		s.run(append(strings.Fields(args), "--http", node.URL)...)
		if got := s.out.String() + s.err.String(); strings.ContainsAny(got, "\u009b\x1b") || !strings.Contains(got, `k\u009b2J`) {
			t.Errorf("%s: %q", args, got)
		}
	}
}
