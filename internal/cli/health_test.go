package cli

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"unkai/internal/cli/command"
)

func TestHealth(t *testing.T) {
	serve := func(status int, body string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }))
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	ready, starting := serve(http.StatusOK, "ready"), serve(http.StatusServiceUnavailable, "not ready: starting")
	checkContains(t, "the output", runExpecting(t, exitOK, "health", "--http", ready, "--json"), `"ready":true`)
	checkContains(t, "the output", runExpecting(t, exitFailed, "health", "--http", starting), "not ready: starting")
	checkContains(t, "the output", runExpecting(t, exitFailed, "health", "--http", serve(http.StatusOK, "<html>")), "unexpected response")

	// In a container, the command shares the server's environment.
	s := newTestApp()
	s.env = map[string]string{"UNKAI_HTTP": command.Off, "UNKAI_METRICS": ready, "UNKAI_TLS_CERT": "node.pem"}
	s.mustRun(t, exitOK, "health")
	s.mustRun(t, exitFailed, "health", "--http", starting)
}
