package cli

import (
	"net/http"
	"strings"
	"testing"

	"unkai/internal/cli/render"
)

const slowJSON = `{"above_seconds":0.1,"silent":["00000000000000bb"],"operations":[
{"ended":1700000000000,"node":"00000000000000aa","operation":"set","key":"a\u001b[31m","seconds":1.25,"queue_seconds":0.05,"replicas_seconds":1.2,"last":"00000000000000cc","asked":2},
{"ended":1700000000000,"node":"00000000000000aa","operation":"get","hidden":true,"seconds":0.12,"coordinator":"00000000000000cc"},
{"ended":1700000000000,"node":"00000000000000aa","operation":"incr","key":"n","failed":"node 00000000000000cc: the connection to that node broke","in_doubt":true},
{"ended":1700000000000,"node":"00000000000000aa","operation":"list","key":"cart:","seconds":0.3,"queue_seconds":0.3},
{"ended":1700000000000,"node":"00000000000000aa","operation":"touch","key":"KEY","failed":"no","seconds":2}]}`

// Each operation shows its latency breakdown or error within 80 columns. Control characters in keys
// are escaped.
func TestSlow(t *testing.T) {
	f := startFakeNode(t, func(path, body string, _ int) (int, string) {
		switch path {
		case "GET /v1/nodes":
			return http.StatusOK, nodesJSON
		case "GET /v1/slow":
			return http.StatusOK, strings.ReplaceAll(slowJSON, "KEY", strings.Repeat("k", 250))
		case "POST /v1/slow":
			return http.StatusOK, `{"above_seconds":0.02,"operations":[]}`
		}
		return http.StatusNotFound, ""
	})
	s := newTestApp()
	if code := s.run("slow", "--http", f.address); code != 0 {
		t.Fatal(code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "take at least 100ms", "no response from ", "1.25s  set \"a\\x1b[31m\"\n", "50ms queue; 1.2s replicas, 2 round trips, last reply from ",
		"120ms  get (hidden", "incr n  IN DOUBT\n", "the connection to that node broke", "FAILED",
		"which responded quickly", "300ms  list cart:*\n")
	for line := range strings.Lines(s.out.String()) {
		if render.Width(strings.TrimSuffix(line, "\n")) > render.Columns || strings.Contains(line, "\x1b") {
			t.Errorf("%q", line)
		}
	}
	s = newTestApp()
	if code := s.run("slow", "--above", "20ms", "--http", f.address); code != 0 || s.out.String() != "recording operations that fail or take at least 20ms\n" {
		t.Error(code, s.out.String(), s.err.String())
	}
	if f.countRequests(`POST /v1/slow {"above_seconds":0.02}`) != 1 {
		t.Error("the threshold was not sent")
	}
}
