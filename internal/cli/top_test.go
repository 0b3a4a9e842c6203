package cli

import (
	"net/http"
	"testing"
)

// startTopNode starts a fake node whose peers are unreachable over HTTP.
func startTopNode(t *testing.T) *fakeNode {
	return startFakeNode(t, func(path, _ string, _ int) (int, string) {
		switch path {
		case "GET /v1/nodes":
			return http.StatusOK, nodesJSON
		case "GET /v1/jobs":
			return http.StatusOK, jobsJSON
		case "GET /v1/hot":
			return http.StatusOK, `{"keys":[{"key":"cart:7","operations_per_second":41,"replicas":["00000000000000aa"]}]}`
		case "GET /v1/status":
			return http.StatusOK, `{"ready":true,"state":"serving","node":"00000000000000aa","uptime_seconds":9,"clients":{"counts":{"cmd_get":7}}}`
		}
		return http.StatusNotFound, ""
	})
}

// Without a terminal, top prints one snapshot with rates.
func TestTopPrintsOneSnapshot(t *testing.T) {
	s := newTestApp()
	if code := s.run("top", "--http", startTopNode(t).address); code != 0 {
		t.Fatal(code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "1 of 5 nodes is down (10.0.0.2:11011)\n", "detach 10.0.0.2:11011\n",
		"0 reads/s, 0 writes/s, 0 failed/s, from 1 of 5 nodes", "10.0.0.2:11011    ✕ down", "cart:7      41\n")
	s = newTestApp()
	if code := s.run("top", "--http", "off"); code != 2 {
		t.Errorf("exit code %d", code)
	}
}
