package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/cli/render"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
	"unkai/internal/test/testenv"
)

const (
	tolerantStatus = `{"ready":true,"state":"serving","survival":{"writes":{"nodes":1},"reads":{"nodes":1},"buckets":64,"restart_safe":true,
"managers":{"nodes":["a","b","c"],"alive":3,"spare":1}},"deciding":{"lead":true,"lead_since":1700000000000},
"job":{"id":4,"kind":"attach","nodes":["a"],"state":"running","progress":0.5,"bytes_per_second":2048},
"repair":{"oldest_seconds":1.5,"oldest_bucket":17,"adopted":3,"brought":4,"settled":5}}`
	unverifiedStatus  = `{"ready":true,"state":"serving","repair":{"oldest_seconds":100,"oldest_bucket":17,"unreconciled":6}}`
	nonVerifierStatus = `{"ready":true,"state":"serving","repair":{"oldest_seconds":0,"oldest_bucket":null}}`
	forecastStatus    = `{"ready":true,"state":"serving","auto_replace_seconds":1800,"prospects":[{"node":"ab","do":"replace","seconds":61},{"node":"cd","do":"attach","why":"no room"}]}`
	noSpaceStatus     = `{"ready":true,"state":"serving","survival":{"nodes":1,"buckets":64,"full":["a"],"growth":{"nodes":-1,"without_quorum":64}}}`
	laterStatus       = `{"ready":true,"state":"serving","survival":{},"health":"critical",
"headline":"1 gateway is lost: g",
"findings":[{"code":"later","severity":"critical","process":"gateway g","fact":"a fact","remedy":"a remedy"}]}`
	noQuorumStatus = `{"ready":true,"state":"serving","survival":{"writes":{"nodes":-1,"without_quorum":5,"buckets":[1,2,3,4,5]},"buckets":64,"unavailable":5}}`
)

func TestStatus(t *testing.T) {
	full := api.Status{
		Ready: true, State: "serving", Version: "1.2.3", Uptime: 61.5, Node: "00000000000000ab", Epoch: 3, Incarnation: 2, Buckets: 1024,
		Quorum:    &api.Quorum{N: 1, R: 1, W: 1},
		Addresses: api.Addresses{Listen: "127.0.0.1:4", Peer: "127.0.0.1:5"}, Zone: "rack9",
		AutoReplaceSeconds: new(float64),
		Store:              &api.StoreStatus{Kind: "disk", Sync: "always", Items: 10, Bytes: 1536, Used: 5 << 20, Limit: 10 << 30, Full: true, Corrupt: 2},
		Clients:            &api.ClientsStatus{Connections: 4, MaxConnections: 9, Counts: map[string]int64{"cmd_get": 4, "get_hits": 3, "get_misses": 1}},
	}
	full.Verdict = verdict.New(verdict.Input{Findings: verdict.ListProcessFindings(&full)})
	body, err := json.Marshal(full)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		name, http string
		code       int
		out, err   []string
	}{
		{"serving", serveRoute(t, "/v1/status", 200, string(body)), 0, []string{
			"serving, up 1m2s", "00000000000000ab, unkai 1.2.3", "127.0.0.1:4", "127.0.0.1:5", "rack9", "epoch 3, incarnation 2", "disk, sync always",
			"auto-replace off", "10, 1.5 KiB of keys", "5.0 MiB of 10.0 GiB", "rejects writes that need more space", "corrupt records were detected 2 times", "4 of 9", "75.0 % hits",
		}, nil},
		{"starting", serveRoute(t, "/v1/status", 200, `{"ready":false,"state":"starting","version":"1"}`), 1, []string{"starting"}, []string{"is not serving: starting"}},
		{"no verdict", serveRoute(t, "/v1/status", 200, `{"ready":true,"state":"serving","findings":null}`), 1, nil,
			[]string{"too old for this command"}},
		{"survives", serveRoute(t, "/v1/status", 200, tolerantStatus), 0, []string{"tolerates 1 node failure with all buckets", "safe, one node at a time", "3 of 3 reachable; 1 more can fail", "since 2023-11-14T22:13:20Z", "job 4", "2.0 KiB/s",
			"within the last 2s", "3 records received, 4 sent, 5 keys"}, nil},
		{"unverified", serveRoute(t, "/v1/status", 200, unverifiedStatus), 0, []string{"NOT VERIFIED", "bucket 17", "for 1m40s; 6 keys differed"}, nil},
		{"compares nothing", serveRoute(t, "/v1/status", 200, nonVerifierStatus), 0, []string{"other nodes verify this node's buckets"}, nil},
		{"no quorum", serveRoute(t, "/v1/status", 200, noQuorumStatus), 4, []string{"NO QUORUM", "5 of 64 buckets cannot be written", "not safe"}, []string{"5 of 64 buckets can be read, but not written"}},
		{"all disks are full", serveRoute(t, "/v1/status", 200, noSpaceStatus), 4, []string{"[store_full]", "[no_space]"}, []string{"64 of 64 buckets reject new data"}},
		{"a later release", serveRoute(t, "/v1/status", 200, laterStatus), 0, []string{"1 gateway is lost: g", "CRITICAL gateway g: a fact; a remedy [later]"}, nil},
		{"forecasts", serveRoute(t, "/v1/status", 200, forecastStatus), 0, []string{"after 30m0s", "node ab will be replaced automatically in 1m1s", "node cd cannot be attached automatically: no room"}, nil},
		{"error", serveRoute(t, "/v1/status", 500, "oops"), 1, nil, []string{"500"}},
		{"another server", serveRoute(t, "/v1/status", 200, "<html>"), 1, nil, []string{"is not from an Unkai node"}},
		{"another server's JSON", serveRoute(t, "/v1/status", 200, `{"ok":true,"findings":null}`), 1, nil,
			[]string{"is not from an Unkai node"}},
		{"unreachable", testenv.RefusingAddr(t), 1, nil, []string{"no node is listening at ", "start one with 'unkai serve --http 127.0.0.1:"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestApp()
			s.env = map[string]string{"UNKAI_HTTP": test.http}
			if code := s.run("status", "--verbose"); code != test.code {
				t.Errorf("exit code %d, want %d", code, test.code)
			}
			checkContains(t, "stdout", s.out.String(), test.out...)
			checkContains(t, "stderr", s.err.String(), test.err...)
		})
	}
	s := newTestApp()
	if code := s.run("status", "--json", "--http", serveRoute(t, "/v1/status", 200, string(body))); code != 0 || s.out.String() != string(body) {
		t.Errorf("--json: %d %s %s", code, s.out.String(), s.err.String())
	}
}

func TestStatusExitCodeForClockSkewAndSplitClusters(t *testing.T) {
	for _, c := range []struct {
		fields, stdout, stderr string
		code                   int
	}{
		{`"clock":{"verified":true,"offset_seconds":3600}`, "system clock +3600.000 s", "", 0},
		{`"foreign_join_addresses":["db2:11011"]`, "serving", "another cluster at db2:11011", 1},
	} {
		s := newTestApp()
		address := serveRoute(t, "/v1/status", 200, `{"ready":true,"state":"serving","version":"1",`+c.fields+`}`)
		if code := s.run("status", "--verbose", "--http", address); code != c.code {
			t.Errorf("%s: exit code %d, want %d", c.fields, code, c.code)
		}
		checkContains(t, "stdout", s.out.String(), c.stdout)
		checkContains(t, "stderr", s.err.String(), c.stderr)
	}
}

// Scripts search the output for phrases, so only a terminal gets wrapped lines.
func TestStatusWrapsOnlyForTerminals(t *testing.T) {
	for _, terminal := range []bool{false, true} {
		s := newTestApp()
		s.terminal = terminal
		if code := s.run("status", "--verbose", "--http", serveRoute(t, "/v1/status", 200, tolerantStatus)); code != 0 {
			t.Fatalf("exit code %d: %s", code, s.err.String())
		}
		long := 0
		for line := range strings.SplitSeq(s.out.String(), "\n") {
			if utf8.RuneCountInString(line) > render.Columns {
				long++
			}
		}
		if (long == 0) != terminal {
			t.Errorf("terminal %v: %d lines are too long:\n%s", terminal, long, s.out.String())
		}
	}
}

func TestStatusShowsDisastersWithoutVerbose(t *testing.T) {
	const healthy = `"ready":true,"survival":{"nodes":3,"writes":{"nodes":1},"reads":{"nodes":1}},`
	for _, c := range []struct {
		fields string
		code   int
		want   []string
	}{
		{healthy + `"healthy":true,"summary":["healthy: 3 nodes"],"findings":[{"code":"c","severity":"warning","fact":"zone a"}]`, 0, []string{"healthy: 3 nodes", "WARNING zone a"}},
		{healthy + `"store":{"damaged":2},"repair":{"healed":2}`, 0, []string{"healthy: 3 nodes", "0 keys remaining"}},
		{
			healthy + `"data_loss":{"suspect_buckets":[1,2],"lost_buckets":[3]}`, 0,
			[]string{"DATA LOSS", "2 suspect buckets", "1 lost bucket", "--acknowledge"},
		},
		{
			`"node":"n","damage":"no store","next_step":{"text":"recover","command":"unkai recover"}`, 1,
			[]string{"DAMAGED node n: no store", "next step: recover:", "unkai recover"},
		},
		{
			`"ready":true,"survival":{"nodes":3,"away":["n"],"damaged":[{"node":"n","reason":"no store"}]}`, 0,
			[]string{"1 of 3 nodes is damaged (n)", "DAMAGED node n: no store"},
		},
		{`"ready":true,"survival":{"nodes":3,"unavailable":1,"corrupt":[{"node":"n","keys":5}]}`, 4, []string{"1 of 3 nodes is corrupt (n), so", "CORRUPT node n: 5 of its keys"}},
	} {
		s := newTestApp()
		if code := s.run("status", "--http", serveRoute(t, "/v1/status", 200, `{"state":"x",`+c.fields+`}`)); code != c.code {
			t.Errorf("%s: exit code %d, want %d", c.fields, code, c.code)
		}
		checkContains(t, "stdout", s.out.String(), c.want...)
	}
}

func TestStatusFoldsConsequences(t *testing.T) {
	const b, c = "00000000000000bb", "00000000000000cc"
	none := api.Tolerance{Nodes: -1, WithoutQuorum: 64}
	ft := &api.FaultTolerance{Nodes: 3, Unreachable: []string{b, c}, Writes: none, Reads: none, Buckets: 64,
		Unavailable: 64}
	ft.Managers.Spare = -1
	findings := append(verdict.ListFaults(ft),
		finding.RequestsFailing.About(api.GatewaySubject("app1", ":11211"), "writes fail"),
		finding.NotServing.About(api.NodeSubject("db1"), "it rejects clients"))
	findings[0].Subject.Name, findings[1].Subject.Name = "db2", "db3"
	advice := (&verdict.Situation{FaultTolerance: ft}).ChooseNextStep()
	status := api.Status{Ready: true, State: "serving", FaultTolerance: ft,
		Verdict: verdict.New(verdict.Input{Tolerance: ft, Findings: findings, Advice: advice})}
	const want = `UNAVAILABLE: 2 of 3 nodes are down (db2, db3), so no key has a quorum
  next step: start db2, db3, or check the network if they are running
  if they are permanently lost, recover the survivors:
    unkai recover --lost 00000000000000bb,00000000000000cc
  as a result: 1 gateway is failing requests (app1); 1 of 3 nodes is not serving
    (db1); 1 more (--all)
`
	if got := render.Status(&status, nil, render.StatusOptions{Terminal: true}); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	checkContains(t, "--all", render.Status(&status, nil, render.StatusOptions{All: true}),
		"node db2: it does not serve", "writes fail", "[no_quorum]", "[no_majority]", "[not_serving]")
}
