package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

const (
	repairRunning    = `{"id":"a1","running":true,"buckets":16,"compared":8,"equal":8,"progress":0.5,"brought":3,"seconds_left":90,"unequal":[],"silent":[]}`
	repairDone       = `{"id":"a1","buckets":16,"compared":16,"equal":16,"differed":4,"busy":1,"brought":7,"settled":2,"bytes":2048,"progress":1,"unequal":[],"silent":[]}`
	repairUnverified = `{"id":"a1","buckets":16,"compared":16,"equal":5,"differed":4,"failed":1,"progress":1,
"unequal":[{"why":"node n3 is away","buckets":11,"some":[0,1,2]}],"silent":[{"node":"n3","alive":false,"why":"it is away"}]}`
	repairClean = `{"id":"a1","buckets":16,"compared":16,"equal":16,"progress":1,"unequal":[],"silent":[]}`
)

// startRepairNode starts a fake node whose repair is running, then fails one poll, and then returns
// end.
func startRepairNode(t *testing.T, end string) *fakeNode {
	return startFakeNode(t, func(path, _ string, before int) (int, string) {
		switch {
		case path == "POST /v1/repair", path == "GET /v1/repair" && before < 1:
			return 200, repairRunning
		case path == "GET /v1/repair" && before == 1:
			return 500, "an accident"
		case path == "GET /v1/repair":
			return 200, end
		case path == "GET /v1/nodes":
			return 200, `{}`
		}
		return 404, "no such page"
	})
}

func TestRepair(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, test := range []struct {
		args, end string
		code      int
		sent      string
		out, err  []string
	}{
		{"", repairClean, 0, `POST /v1/repair {}`, []string{"16 of 16 buckets are identical", "none differed"}, nil},
		{"", repairDone, 0, `POST /v1/repair {}`, []string{"4 differed", "7 records copied, 2 keys resolved by consensus, 2.0 KiB", "1 of them received writes"}, []string{"50 %", "8 of 16 buckets, 3 records copied, 1m30s left"}},
		{"--bucket 0", repairClean, 0, `POST /v1/repair {"bucket":0}`, nil, nil},
		{"", repairUnverified, 5, `POST /v1/repair {}`, []string{"NOT VERIFIED: 11 buckets (0 1 2 …): node n3 is away", "FAILED: a replica could not store a record 1 times", "node n3 did not report: it is away"}, []string{"11 of 16 buckets could not be verified"}},
		{"", `{"id":"a1","buckets":16,"equal":16,"failed":2}`, 5, `POST /v1/repair {}`, []string{"FAILED"}, []string{"run 'unkai repair' again"}},
		{"--json", repairUnverified, 5, `POST /v1/repair {}`, []string{`"equal": 5`}, nil},
	} {
		f := startRepairNode(t, test.end)
		s := newTestApp()
		s.terminal = true
		if code := s.run(append([]string{"repair", "--http", f.address}, strings.Fields(test.args)...)...); code != test.code || f.countRequests(test.sent) != 1 {
			t.Errorf("%s: exit code %d: %q\n%s", test.args, code, f.sent, s.err.String())
		}
		checkContains(t, "stdout", s.out.String(), test.out...)
		checkContains(t, "stderr", s.err.String(), test.err...)
		if test.args == "--json" && !json.Valid([]byte(s.out.String())) {
			t.Errorf("not JSON: %s", s.out.String())
		}
	}
	f := startRepairNode(t, repairClean)
	s := newTestApp()
	if code := s.run("repair", "--http", f.address, "--wait=false"); code != 0 || f.countRequests("POST /v1/repair {}") != 1 || f.countRequests("GET /v1/repair ") != 0 {
		t.Errorf("--wait=false: exit code %d: %q", code, f.sent)
	}
	checkContains(t, "only begun", s.out.String(), "repair a1 started")
	for args, code := range map[string]int{"--bucket -1": 2, "--bucket x": 2, "17": 2} {
		f := startRepairNode(t, repairClean)
		if got := newTestApp().run(append([]string{"repair", "--http", f.address}, strings.Fields(args)...)...); got != code || len(f.sent) > 0 {
			t.Errorf("%s: exit code %d, %q", args, got, f.sent)
		}
	}
	f = startFakeNode(t, func(path, _ string, _ int) (int, string) {
		if path == "GET /v1/nodes" {
			return 200, `{}`
		}
		return 409, "4 repairs are under way already"
	})
	if code := newTestApp().run("repair", "--http", f.address); code != 3 {
		t.Errorf("too many: exit code %d", code)
	}
}
