package cli

import (
	"encoding/json"
	"strings"
	"testing"
)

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
		{"changed", "POST /v1/jobs", 409, "not now: the cluster has changed", 3, 5 /* maxStartAttempts */},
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
	const why = "each key would keep 1 replica, fewer than the 2 that the write quorum requires; use --force to proceed anyway"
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
