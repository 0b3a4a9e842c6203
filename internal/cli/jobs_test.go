package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

const jobsJSON = `{"epoch":9,"throttle":1048576,
"running":{"id":4,"kind":"detach","nodes":["00000000000000bb"],"state":"running","begun":1700000000000,"planned":{"buckets":10,"replicas":12,"bytes":3072},"moved":{"buckets":5,"replicas":6,"bytes":1536},"progress":0.5,"seconds_left":90,"waits":["5 buckets to be copied to their new replicas"],
"slowed":[{"node":"00000000000000cc","bytes_per_second":4194304,"strain":2.31},{"node":"00000000000000dd","bytes_per_second":1048576,"strain":0,"disk":true},{"node":"00000000000000ee","bytes_per_second":1048576,"strain":0.9}]},
"ended":[{"id":3,"kind":"weigh","nodes":["00000000000000aa"],"weight":3,"auto":true,"state":"done","begun":1700000000000,"ended":1700000004000,"planned":{"buckets":1,"replicas":1,"bytes":10},"moved":{"buckets":1,"replicas":1,"bytes":11},"progress":1}]}`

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

// A job's summary compares the plan with the result, excluding pauses. After a cancellation it
// gives advice.
func TestJobSummaryShowsPlannedAndActual(t *testing.T) {
	const ended = `"planned":{"replicas":12,"bytes":3072},"moved":{"replicas":12,"bytes":3000},"seconds_expected":75,"begun":1700000000000,"ended":1700003660000,"seconds_paused":3600}`
	s := newTestApp()
	s.run("jobs", "--verbose", "--http", serveRoute(t, "/v1/jobs", 200, `{"ended":[{"id":3,"kind":"detach","nodes":["00000000000000aa"],"peers":["10.0.0.1:11011"],"state":"done",`+ended+`]}`))
	checkContains(t, "stdout", s.out.String(), "detach 10.0.0.1:11011", "1m0s and 1h0m0s paused", "12 replicas, 3.0 KiB, about 1m15s", "12 replicas, 2.9 KiB")
	s = newTestApp()
	s.run("jobs", "--http", serveRoute(t, "/v1/jobs", 200, `{"running":{"id":4,"kind":"attach","nodes":["00000000000000aa"],"peers":["10.0.0.1:11011"],"state":"running","seconds_expected":75,"planned":{"replicas":1}}}`))
	checkContains(t, "stdout", s.out.String(), "attach 10.0.0.1:11011", "0 of 1 replica, 0 B (planned: about 1m15s in total)")
	f := startFakeNode(t, func(path, body string, before int) (int, string) {
		if path == "GET /v1/jobs" {
			return 200, `{"ended":[{"id":4,"state":"cancelled",` + ended + `]}`
		}
		return serveDetachJob(path, body, before)
	})
	s = newTestApp()
	if code := s.run("detach", "bb", "--yes", "--wait", "--http", f.address); code != 1 {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stdout", s.out.String(), "job 4 is cancelled after 1m0s and 1h0m0s paused: planned 12 replicas, 3.0 KiB, about 1m15s, moved 12 replicas, 2.9 KiB", "Run 'unkai rebalance' to")
	f = startFakeNode(t, func(string, string, int) (int, string) { return 200, jobsJSON })
	for _, do := range []string{"cancel", "pause"} {
		s = newTestApp()
		if s.run("job", do, "4", "--http", f.address); strings.Contains(s.out.String(), "Run 'unkai rebalance' to") != (do == "cancel") {
			t.Errorf("%s: %s", do, s.out.String())
		}
	}
}

// --wait shows a running job's progress and wait reasons until it ends. Without a running job it
// returns immediately.
func TestJobsWait(t *testing.T) {
	for _, test := range []struct {
		args, state, out, not string
		code                  int
	}{
		{"jobs --wait", "done", "job 4 is done after 4s", "Next:", 0},
		{"jobs --wait", "cancelled", "Run 'unkai rebalance' to", "", 1},
		{"jobs --wait --json", "done", `"id": 4`, "job 4 is", 0},
	} {
		f := startFakeNode(t, func(path, body string, before int) (int, string) {
			code, text := serveDetachJob(path, body, before-1)
			return code, strings.Replace(text, `"detach","state":"done"`, `"detach","state":"`+test.state+`"`, 1)
		})
		s := newTestApp()
		s.terminal = true
		if code := s.run(append(strings.Fields(test.args), "--http", f.address)...); code != test.code {
			t.Errorf("%s, %s: exit code %d: %s", test.args, test.state, code, s.err.String())
		}
		checkContains(t, "stdout", s.out.String(), test.out)
		if test.not != "" && strings.Contains(s.out.String(), test.not) || strings.Contains(test.args, "json") && !json.Valid([]byte(s.out.String())) {
			t.Errorf("%s: %s", test.args, s.out.String())
		}
		checkContains(t, "stderr", s.err.String(), "job 4, running: detach 00000000000000bb", "50 %", "1m30s left", "\n  waiting for 5 buckets", "\n  slowed: node 00000000000000dd", "\x1b[8A\r\x1b[J")
	}
	s := newTestApp()
	idle := startFakeNode(t, func(string, string, int) (int, string) { return 200, `{}` })
	if code := s.run("jobs", "--wait", "--http", idle.address); code != 0 || s.out.String() != "no job is running\n" {
		t.Errorf("%d %s", code, s.out.String())
	}
}

func TestJobsWaitAwaitsAutomaticAttach(t *testing.T) {
	var hasStarted atomic.Bool
	f := startFakeNode(t, func(path, body string, before int) (int, string) {
		switch {
		case path == "GET /v1/nodes" && before < 2:
			return 200, `{"nodes":[{"id":"00000000000000bb","alive":true,"state":"recognised"}]}`
		case path == "GET /v1/nodes":
			hasStarted.Store(true)
			return 200, `{"job":{"id":4}}`
		case !hasStarted.Load():
			return 200, `{}`
		}
		return serveDetachJob(path, body, before-1)
	})
	s := newTestApp()
	if code := s.run("jobs", "--wait", "--http", f.address); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stderr", s.err.String(), "is attached automatically")
	checkContains(t, "stdout", s.out.String(), "job 4 is done")
}

// An error during --wait is printed on its own line, after the progress is cleared.
func TestWaitErrorClearsProgress(t *testing.T) {
	f := startFakeNode(t, func(path, body string, before int) (int, string) {
		if path == "GET /v1/jobs" && before > 2 {
			return 200, `{"ended":[{"id":90}]}`
		}
		return serveDetachJob(path, body, before-1)
	})
	s := newTestApp()
	s.terminal = true
	if code := s.run("jobs", "--wait", "--http", f.address); code != 1 {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "job 4, running", "\r\x1b[J\x1b[?7l\x1b[?7hunkai jobs: job 4 has ended, but its outcome is no longer")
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
