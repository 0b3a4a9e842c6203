package cli

import "testing"

const planJSON = `{"kind":"detach","nodes":["00000000000000bb"],"epoch":9,
"quorum":{"before":{"n":3,"r":2,"w":2},"after":{"n":2,"r":2,"w":2}},
"moves":{"buckets":10,"replicas":12,"bytes":3072},
"flows":[{"from":"00000000000000bb","to":"00000000000000aa","buckets":10,"bytes":2048},{"from":"","to":"00000000000000cc","buckets":2,"bytes":1024}],
"shares":[{"node":"00000000000000aa","peer":"10.0.0.1:11011","state":"attached","weight":1,"replicas_before":10,"replicas_after":16,"replicas_ideal":16,"bytes":{"before":1024,"peak":4096,"after":4096}},
{"node":"00000000000000bb","peer":"10.0.0.2:11011","state":"removed","weight":1,"replicas_before":10,"replicas_after":0,"replicas_ideal":0,"bytes":{"before":1024,"peak":1024,"after":0}}],
"survives":{"before":1,"during":0,"after":0},"survives_zones":{"before":2,"during":1,"after":0},"throttle":1048576,"seconds":75,"warnings":["afterwards 0 nodes may fail, instead of 1"]}`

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
