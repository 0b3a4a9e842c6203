package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
)

const planJSON = `{"kind":"detach","nodes":["00000000000000bb"],"epoch":9,
"quorum":{"before":{"n":3,"r":2,"w":2},"after":{"n":2,"r":2,"w":2}},
"moves":{"buckets":10,"replicas":12,"bytes":3072},
"flows":[{"from":"00000000000000bb","to":"00000000000000aa","buckets":10,"bytes":2048},{"from":"","to":"00000000000000cc","buckets":2,"bytes":1024}],
"shares":[{"node":"00000000000000aa","peer":"10.0.0.1:11011","state":"attached","weight":1,"replicas_before":10,"replicas_after":16,"replicas_ideal":16,"bytes":{"before":1024,"peak":4096,"after":4096}},
{"node":"00000000000000bb","peer":"10.0.0.2:11011","state":"removed","weight":1,"replicas_before":10,"replicas_after":0,"replicas_ideal":0,"bytes":{"before":1024,"peak":1024,"after":0}}],
"survives":{"before":1,"during":0,"after":0},"survives_zones":{"before":2,"during":1,"after":0},"throttle":1048576,"seconds":75,"warnings":["afterwards 0 nodes may fail, instead of 1"]}`

const jobsJSON = `{"epoch":9,"throttle":1048576,
"running":{"id":4,"kind":"detach","nodes":["00000000000000bb"],"state":"running","begun":1700000000000,"planned":{"buckets":10,"replicas":12,"bytes":3072},"moved":{"buckets":5,"replicas":6,"bytes":1536},"progress":0.5,"seconds_left":90,"waits":["5 buckets to be copied to their new replicas"],
"slowed":[{"node":"00000000000000cc","bytes_per_second":4194304,"strain":2.31},{"node":"00000000000000dd","bytes_per_second":1048576,"strain":0,"disk":true},{"node":"00000000000000ee","bytes_per_second":1048576,"strain":0.9}]},
"ended":[{"id":3,"kind":"weigh","nodes":["00000000000000aa"],"weight":3,"auto":true,"state":"done","begun":1700000000000,"ended":1700000004000,"planned":{"buckets":1,"replicas":1,"bytes":10},"moved":{"buckets":1,"replicas":1,"bytes":11},"progress":1}]}`

// fakeNode is an HTTP server that returns scripted responses and records the requests.
type fakeNode struct {
	mu      sync.Mutex
	sent    []string
	address string
}

// startFakeNode starts a fakeNode. respond receives "METHOD PATH", the body, and the number of
// earlier requests for that route.
func startFakeNode(t *testing.T, respond func(path, body string, before int) (int, string)) *fakeNode {
	t.Helper()
	f := &fakeNode{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		if r.Method == http.MethodPost && r.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%s: content type %q", r.URL.Path, r.Header.Get("Content-Type"))
		}
		f.mu.Lock()
		before := 0
		for _, s := range f.sent {
			if strings.HasPrefix(s, r.Method+" "+r.URL.Path+" ") {
				before++
			}
		}
		f.sent = append(f.sent, r.Method+" "+r.URL.Path+" "+string(b))
		f.mu.Unlock()
		code, text := respond(r.Method+" "+r.URL.Path, string(b), before)
		w.WriteHeader(code)
		_, _ = w.Write([]byte(text)) // The command under test reports a short response
	}))
	t.Cleanup(s.Close)
	f.address = strings.TrimPrefix(s.URL, "http://")
	return f
}

func (f *fakeNode) countRequests(what string) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sent {
		if strings.HasPrefix(s, what) {
			n++
		}
	}
	return n
}

func serveDetachJob(path, _ string, before int) (int, string) {
	switch path {
	case "POST /v1/plan":
		return 200, planJSON
	case "POST /v1/jobs":
		return 200, `{"id":4,"kind":"detach","state":"running"}`
	case "GET /v1/jobs":
		if before < 2 {
			return 200, jobsJSON
		}
		return 200, `{"ended":[{"id":4,"kind":"detach","state":"done","begun":1700000000000,"ended":1700000004000,"planned":{"replicas":12,"bytes":3072},"moved":{"replicas":12,"bytes":3000}}]}`
	}
	return 404, "no such page"
}

func TestPlanShowsEverything(t *testing.T) {
	f := startFakeNode(t, serveDetachJob)
	s := newTestApp()
	if code := s.run("plan", "detach", "bb", "--verbose", "--http", f.address); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "detach 10.0.0.2:11011: 10 buckets move (12 new replicas, an estimated 3.0 KiB)", "(no live replica)",
		"10 → 16", "100.0 %", "removed", "1 node failure before, 0 node failures during, 0 node failures after", "2 zone failures before, 1 zone failure during, 0 zone failures after", "3:2:2 before, 2:2:2 after",
		"about 1m15s at the throttle of 1.0 MiB/s", "WARNING:   afterwards 0 nodes may fail")
	if f.countRequests("POST /v1/jobs") > 0 {
		t.Error("the plan command started a job")
	}
	if want := `POST /v1/plan {"kind":"detach","nodes":["bb"]}`; f.sent[0] != want {
		t.Errorf("%s, want %s", f.sent[0], want)
	}
}

func TestChangeArgumentsBecomeRequests(t *testing.T) {
	for args, want := range map[string]string{
		"attach a b":    `{"kind":"attach","nodes":["a","b"]}`,
		"replace a b":   `{"kind":"replace","nodes":["a","b"]}`,
		"weigh a 3":     `{"kind":"weigh","nodes":["a"],"weight":3}`,
		"rezone a z1":   `{"kind":"weigh","nodes":["a"],"zone":"z1"}`,
		"rebalance":     `{"kind":"rebalance"}`,
		"weigh a 0":     "",
		"weigh a":       "",
		"replace a":     "",
		"attach":        "",
		"rebalance now": "",
	} {
		f := startFakeNode(t, serveDetachJob)
		s := newTestApp()
		code := s.run(append(append([]string{"plan"}, strings.Fields(args)...), "--http", f.address)...)
		if want == "" {
			if code != 2 {
				t.Errorf("%s: exit code %d", args, code)
			}
		} else if code != 0 || f.sent[0] != "POST /v1/plan "+want {
			t.Errorf("%s: %d %v", args, code, f.sent)
		}
	}
}

func TestChangesRequireConfirmation(t *testing.T) {
	for _, test := range []struct {
		in       string
		terminal bool
		args     string
		code     int
		started  int
		want     string
	}{
		{"y\n", true, "", 0, 1, "Start the job?"},
		{"n\n", true, "", 1, 0, "nothing was changed"},
		{"", true, "", 1, 0, "nothing was changed"},
		{"y\n", false, "", 2, 0, "--yes"},
		{"", false, "--yes", 0, 1, ""},
		{"", false, "--json", 2, 0, "--yes"},
		{"", false, "--json --yes", 0, 1, ""},
		{"", false, "--yes --wait", 0, 1, ""},
		{"", true, "--yes --wait", 0, 1, "50 %"},
		{"", true, "--yes --wait", 0, 1, "waiting for 5 buckets"},
	} {
		f := startFakeNode(t, serveDetachJob)
		s := newTestApp()
		s.in, s.terminal = test.in, test.terminal
		code := s.run(append([]string{"detach", "bb", "--http", f.address}, strings.Fields(test.args)...)...)
		if code != test.code || f.countRequests("POST /v1/jobs") != test.started {
			t.Errorf("%+v: exit code %d, %v\n%s", test, code, f.sent, s.err.String())
		}
		checkContains(t, "stderr", s.err.String(), test.want)
		if strings.Contains(test.args, "json") && code == 0 {
			var j map[string]any
			if err := json.Unmarshal([]byte(s.out.String()), &j); err != nil || j["id"] != 4.0 {
				t.Errorf("%s: %v", s.out.String(), err)
			}
		}
		if strings.Contains(test.args, "wait") {
			checkContains(t, "stdout", s.out.String(), "job 4 is done after 4s: planned 12 replicas, 3.0 KiB, moved 12 replicas, 2.9 KiB")
		}
		if test.started == 1 && !strings.Contains(f.sent[1], `"epoch":9`) {
			t.Errorf("the job request lacks the plan's epoch: %s", f.sent[1])
		}
	}
}

func TestRejectedChangeExitCodes(t *testing.T) {
	for _, test := range []struct {
		name     string
		at       string
		code     int
		message  string
		exit     int
		attempts int
	}{
		{"busy", "POST /v1/jobs", 409, "not now: job 3 (attach) is running", 3, 1},
		{"changed", "POST /v1/jobs", 409, "not now: the cluster has changed", 3, maxStartAttempts},
		{"nonsense", "POST /v1/plan", 400, "no node has the id", 2, 0},
		{"no managers", "POST /v1/jobs", 503, "2 of 3 managers did not agree", 1, 1},
	} {
		f := startFakeNode(t, func(path, body string, before int) (int, string) {
			if path == test.at {
				return test.code, test.message + "\n"
			}
			return serveDetachJob(path, body, before)
		})
		s := newTestApp()
		if code := s.run("detach", "bb", "--yes", "--http", f.address); code != test.exit || f.countRequests("POST /v1/jobs") != test.attempts {
			t.Errorf("%s: exit code %d, %v", test.name, code, f.sent)
		}
		checkContains(t, "stderr", s.err.String(), strings.TrimPrefix(test.message, "not now: "))
	}
	// --wait fails if the job is cancelled.
	f := startFakeNode(t, func(path, body string, before int) (int, string) {
		if path == "GET /v1/jobs" {
			return 200, `{"ended":[{"id":4,"state":"cancelled"}]}`
		}
		return serveDetachJob(path, body, before)
	})
	s := newTestApp()
	if code := s.run("detach", "bb", "--yes", "--wait", "--http", f.address); code != 1 {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "job 4 was cancelled")
}

func TestJobs(t *testing.T) {
	s := newTestApp()
	if code := s.run("jobs", "--verbose", "--http", serveRoute(t, "/v1/jobs", 200, jobsJSON)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "throttle: 1.0 MiB/s", "job 4, running: detach 00000000000000bb", "50 %", "6 of 12 replicas", "1m30s left",
		"slowed: node 00000000000000cc is limited to 4.0 MiB/s: client latency is 2.3 times", "node 00000000000000dd is limited to 1.0 MiB/s: a receiving node has a slow disk",
		"node 00000000000000ee is limited to 1.0 MiB/s: probing",
		"waiting for 5 buckets", "set the weight of 00000000000000aa to 3", "4s", "1 replica, 10 B", "1 replica, 11 B", "done (automatic)")
	given := strings.Replace(jobsJSON, `"state":"done"`, `"missed":["00000000000000ff (10.0.0.9:11011)"],"state":"cancelled"`, 1)
	s = newTestApp()
	if code := s.run("jobs", "--verbose", "--http", serveRoute(t, "/v1/jobs", 200, given)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "cancelled automatically: 00000000000000ff (10.0.0.9:11011) unreachable")
	given = strings.Replace(jobsJSON, `"state":"done"`, `"returned":"00000000000000ff","state":"cancelled"`, 1)
	s = newTestApp()
	if code := s.run("jobs", "--verbose", "--http", serveRoute(t, "/v1/jobs", 200, given)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "cancelled automatically: 00000000000000ff is up again")
	s = newTestApp()
	if code := s.run("jobs", "--http", serveRoute(t, "/v1/jobs", 200, `{"ended":[]}`)); code != 0 || s.out.String() != "no job is running\n" {
		t.Errorf("%d %s", code, s.out.String())
	}
	for args, want := range map[string]string{
		"pause": `{"do":"pause","job":4,"throttle":0}`, "resume": `{"do":"resume","job":4,"throttle":0}`, "cancel": `{"do":"cancel","job":4,"throttle":0}`, "cancel 3": `{"do":"cancel","job":3,"throttle":0}`,
		"throttle 20MiB": fmt.Sprintf(`{"do":"throttle","throttle":%d}`, 20<<20), "throttle 0": `{"do":"throttle","throttle":0}`,
		"throttle fast": "", "throttle": "", "pause x": "", "cancel 0": "", "cancel 3 4": "",
	} {
		f := startFakeNode(t, func(string, string, int) (int, string) { return 200, jobsJSON })
		s := newTestApp()
		code := s.run(append(append([]string{"job"}, strings.Fields(args)...), "--http", f.address)...)
		if want == "" {
			if code != 2 || len(f.sent) > 0 {
				t.Errorf("%s: exit code %d", args, code)
			}
		} else if code != 0 || f.sent[len(f.sent)-1] != "POST /v1/job "+want {
			t.Errorf("%s: %d %v", args, code, f.sent)
		}
	}
}

func TestPlacementSimulate(t *testing.T) {
	s := newTestApp()
	if code := s.run("placement", "simulate", "--nodes", "5", "--add", "1", "--remove", "1"); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "5 nodes: tolerates 1 node failure", "add 1:", "remove 1:", "(ratio 1.000)", "100.0 %")
	s = newTestApp()
	if code := s.run("placement", "simulate", "--nodes", "4", "--zones", "2", "--weights", "1,3", "--json"); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	var steps []simulationStep
	if err := json.Unmarshal([]byte(s.out.String()), &steps); err != nil || len(steps) != 1 || len(steps[0].Nodes) != 4 || steps[0].Nodes[1].Zone == "" {
		t.Errorf("%s: %v", s.out.String(), err)
	}
	for _, args := range []string{"--nodes 0", "--nodes 3 --remove 3", "--buckets 100", "--weights 1,0", "--n 17"} {
		if code := newTestApp().run(append([]string{"placement", "simulate"}, strings.Fields(args)...)...); code != 2 {
			t.Errorf("%s: exit code %d", args, code)
		}
	}
}

// The job uses the node IDs from the plan, because an address may pass to another node.
func TestJobUsesNodeIDsFromPlan(t *testing.T) {
	f := startFakeNode(t, serveDetachJob)
	s := newTestApp()
	if code := s.run("detach", "10.0.0.2:11011", "--yes", "--http", f.address); code != 0 {
		t.Fatalf("exit code %d: %s", code, s.err.String())
	}
	if f.countRequests(`POST /v1/plan {"kind":"detach","nodes":["10.0.0.2:11011"]}`) != 1 || f.countRequests(`POST /v1/jobs {"kind":"detach","nodes":["00000000000000bb"],"epoch":9}`) != 1 {
		t.Errorf("%q", f.sent)
	}
}

// A change that is complete or in progress succeeds without a confirmation prompt.
func TestNoOpChangeSucceeds(t *testing.T) {
	const plan = `{"kind":"attach","nodes":["00000000000000bb"],"epoch":9,"already":"node 00000000000000bb: already being attached by job 4","flows":[],"shares":[],"warnings":[]}`
	const none = `{"id":0,"kind":"attach","state":"done"}`
	for _, test := range []struct{ args, job, want string }{
		{"", "", "already being attached by job 4\n"},
		{"--yes", none, "already being attached by job 4\n"},
		{"--yes --wait", "", "already being attached by job 4\njob 4 is done"},
		{"--yes --wait", none, "already being attached by job 4\n"},
		{"--yes --json", "", `"id": 4`},
	} {
		f := startFakeNode(t, func(path, body string, before int) (int, string) {
			switch {
			case path == "POST /v1/plan":
				return 200, plan
			case path == "POST /v1/jobs" && test.job != "":
				return 200, test.job
			}
			return serveDetachJob(path, body, before)
		})
		s := newTestApp()
		s.terminal = true
		if code := s.run(append([]string{"attach", "bb", "--http", f.address}, strings.Fields(test.args)...)...); code != 0 {
			t.Errorf("%+v: exit code %d: %s", test, code, s.err.String())
		}
		out := s.out.String()
		if checkContains(t, "stdout", out, test.want); strings.Contains(out+s.err.String(), "Start the job?") || strings.Contains(out, "started; run") || strings.Contains(out, "tolerates:") {
			t.Errorf("%+v:\n%s%s", test, out, s.err.String())
		}
	}
}

// If the change completes between the plan and the confirmation, there is no job ID to print.
func TestChangeCompletedAfterPlanning(t *testing.T) {
	f := startFakeNode(t, func(path, body string, before int) (int, string) {
		if path == "POST /v1/jobs" {
			return 200, `{"id":0,"kind":"attach","state":"done"}`
		}
		return serveDetachJob(path, body, before)
	})
	s := newTestApp()
	if code := s.run("attach", "bb", "--http", f.address, "--yes"); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	if out := s.out.String(); strings.Contains(out, "job 0") || !strings.Contains(out, "already made this change") {
		t.Error(out)
	}
}

// Without an ID, the command shows the running job and, on a terminal, asks for confirmation.
func TestCancelConfirmsRunningJob(t *testing.T) {
	for _, test := range []struct {
		in       string
		terminal bool
		page     string
		code     int
		sent     string
		want     string
	}{
		{"y\n", true, jobsJSON, 0, `POST /v1/job {"do":"cancel","job":4,"throttle":0}`, "Cancel job 4, detach 00000000000000bb?"},
		{"\n", true, jobsJSON, 1, "GET /v1/jobs ", "nothing was changed"},
		{"", false, jobsJSON, 0, `POST /v1/job {"do":"cancel","job":4,"throttle":0}`, "cancel job 4, detach 00000000000000bb"},
		{"", false, strings.Replace(jobsJSON, `"state":"running"`, `"auto":true,"state":"running"`, 1), 0, `POST /v1/job {"do":"cancel","job":4,"throttle":0}`, "which started automatically"},
		{"y\n", true, `{"ended":[]}`, 3, "GET /v1/jobs ", "no job is running"},
	} {
		f := startFakeNode(t, func(string, string, int) (int, string) { return 200, test.page })
		s := newTestApp()
		s.in, s.terminal = test.in, test.terminal
		code := s.run("job", "cancel", "--http", f.address)
		if output := s.out.String() + s.err.String(); code != test.code || f.sent[len(f.sent)-1] != test.sent || !strings.Contains(output, test.want) {
			t.Errorf("%+v: %d %q %s", test, code, f.sent, output)
		}
	}
}

// --give-up-lost reaches the request, and only detach and rebalance accept it.
func TestGiveUpLost(t *testing.T) {
	for args, want := range map[string]string{
		"plan detach a --give-up-lost":     `POST /v1/plan {"kind":"detach","nodes":["a"],"give_up_lost":true}`,
		"detach a --yes --give-up-lost":    `POST /v1/jobs {"kind":"detach","nodes":["00000000000000bb"],"epoch":9,"give_up_lost":true}`,
		"rebalance --yes --give-up-lost":   `POST /v1/plan {"kind":"rebalance","give_up_lost":true}`,
		"detach a --yes --force":           `POST /v1/jobs {"kind":"detach","nodes":["00000000000000bb"],"epoch":9,"force":true}`,
		"attach a --yes --give-up-lost":    "",
		"plan weigh a 3 --give-up-lost":    "",
		"replace a b --yes --give-up-lost": "",
	} {
		f := startFakeNode(t, serveDetachJob)
		s := newTestApp()
		code := s.run(append(strings.Fields(args), "--http", f.address)...)
		if want == "" && code != 2 || want != "" && (code != 0 || f.countRequests(want) != 1) {
			t.Errorf("%s: %d %q", args, code, f.sent)
		}
	}
}

// A blocking warning fails the command before any prompt, also with --yes and --json, unless
// --force is given.
func TestBlockingWarningsRequireForce(t *testing.T) {
	const why = "each key would keep 1 replica, fewer than the 2 that --w requires; use --force to proceed anyway"
	for _, test := range []struct {
		args    string
		code    int
		started int
	}{{"", 3, 0}, {"--yes", 3, 0}, {"--yes --json", 3, 0}, {"--force", 0, 1}, {"--yes --force", 0, 1}} {
		f := startFakeNode(t, func(path, body string, before int) (int, string) {
			if path == "POST /v1/plan" {
				return 200, strings.Replace(planJSON, `"warnings":[`, `"refused":["`+why+`"],"warnings":["`+why+`",`, 1)
			}
			return serveDetachJob(path, body, before)
		})
		s := newTestApp()
		s.in, s.terminal = "y\n", true
		code := s.run(append([]string{"detach", "bb", "--http", f.address}, strings.Fields(test.args)...)...)
		output := strings.Join(strings.Fields(s.out.String()+s.err.String()), " ")
		if code != test.code || f.countRequests("POST /v1/jobs") != test.started || strings.Contains(output, "Start the job?") != (test.args == "--force") {
			t.Errorf("%q: exit code %d, %q: %s", test.args, code, f.sent, output)
		}
		if n := strings.Count(output, "would keep 1 replica"); n != 1 {
			t.Errorf("%q: got the warning %d times, want once: %s", test.args, n, output)
		}
	}
}

// An interrupted wait reports that the job or repair continues, and how to control it.
func TestInterruptedWaits(t *testing.T) {
	for args, want := range map[string]string{
		"detach bb --yes --wait":        "job 4 continues in the background",
		"detach bb --yes --wait --json": "stop it with 'unkai job pause 4 --http %s' or 'unkai job cancel 4 --http %s'",
		"jobs --wait":                   "follow it with 'unkai jobs --wait --http %s'",
		"repair":                        "repair 7 continues in the background",
	} {
		s := newTestApp()
		f := startFakeNode(t, func(path, body string, before int) (int, string) {
			switch path {
			case "GET /v1/jobs", "GET /v1/repair":
				if before == 1 {
					s.signals <- syscall.SIGINT
				}
				if path == "GET /v1/jobs" {
					return 200, jobsJSON
				}
				fallthrough
			case "POST /v1/repair":
				return 200, `{"id":"7","running":true,"buckets":16}`
			}
			return serveDetachJob(path, body, before)
		})
		if code := s.run(append(strings.Fields(args), "--http", f.address)...); code != 130 {
			t.Errorf("%s: exit code %d", args, code)
		}
		checkContains(t, "stderr", s.err.String(), strings.ReplaceAll(want, "%s", f.address))
		if strings.Contains(args, "json") && s.out.String() != "" {
			t.Errorf("%s: %s", args, s.out.String())
		}
	}
}
