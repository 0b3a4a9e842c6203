package cli

import (
	"encoding/json"
	"strings"
	"testing"
)

// A plan shows addresses, sizes before and after, and singular nouns. It explains a missing
// estimate.
func TestPlanFormatsSizesAndEstimates(t *testing.T) {
	const page = `{"kind":"replace","nodes":["00000000000000aa","00000000000000bb"],"peers":["10.0.0.1:11011","10.0.0.2:11011"],
"moves":{"buckets":1,"replicas":1,"bytes":10},
"flows":[{"from":"00000000000000aa","from_peer":"10.0.0.1:11011","to":"00000000000000bb","to_peer":"10.0.0.2:11011","buckets":1,"bytes":10}],
"shares":[{"node":"00000000000000aa","state":"attached","replicas_before":12,"replicas_ideal_before":10,"replicas_after":6,"replicas_ideal":5,"bytes":{"before":1024,"peak":4096,"after":2048},"store":{"before":5120,"peak":7168,"after":6144}},
{"node":"00000000000000bb","state":"attached","replicas_after":5,"replicas_ideal":5}],
"survives":{"before":-1,"during":0,"after":2}`
	for more, want := range map[string]string{
		`}`: "unknown: no throttle is set ('unkai job throttle'), and no",
		`,"throttle":1048576,"seconds":90,"seconds_by":"throttle"}`: "about 1m30s at the throttle of 1.0 MiB/s per node",
		`,"seconds":90,"seconds_by":"last"}`:                        "about 1m30s at the rate of the last unthrottled job",
		`,"seconds":1e20,"seconds_by":"throttle","throttle":1}`:     "about 277777h47m0s",
	} {
		f := startFakeNode(t, func(string, string, int) (int, string) { return 200, page + more })
		s := newTestApp()
		if code := s.run("plan", "rebalance", "--verbose", "--http", f.address); code != 0 {
			t.Errorf("exit code %d: %s", code, s.err.String())
		}
		checkContains(t, "stdout", s.out.String(), want, "replace 10.0.0.1:11011 with 10.0.0.2:11011: 1 bucket moves (1 new replica, an estimated 10 B)",
			"10.0.0.1:11011  10.0.0.2:11011  1", "120.0 % → 120.0 %", "- → 100.0 %", "KEYS AND VALUES", "1.0 KiB → 2.0 KiB", "5.0 KiB → 6.0 KiB  7.0 KiB",
			"tolerates: 0 node failures (some keys are unavailable) before, 0 node failures during, 2 node failures after")
	}
	f := startFakeNode(t, func(string, string, int) (int, string) { return 200, `{"kind":"rebalance","moves":{}}` })
	s := newTestApp()
	s.run("plan", "rebalance", "--http", f.address)
	checkContains(t, "stdout", s.out.String(), "rebalance: 0 buckets move", "time:      negligible")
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
	if code := s.run("jobs", "--wait", "--http", serveRoute(t, "/v1/jobs", 200, `{"ended":[]}`)); code != 0 || s.out.String() != "no job is running\n" {
		t.Errorf("%d %s", code, s.out.String())
	}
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
