package cli

import (
	"fmt"
	"net/http"
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
)

func startRestartNode(t *testing.T, isSafe func(request int) bool, isPeerAlive bool) *fakeNode {
	t.Helper()
	return startFakeNode(t, func(route, _ string, before int) (int, string) {
		if route == "GET /v1/nodes" {
			const list = `{"level": %d, "nodes": [{"id": "a", "alive": true}, {"id": "b", "peer": "db2:11011", "alive": %v}]}`
			return http.StatusOK, fmt.Sprintf(list, topology.MinFeatureLevel, isPeerAlive)
		}
		return http.StatusOK, fmt.Sprintf(`{"ready": true, "state": "serving", "survival": {"nodes": 3, "restart_safe": %v}}`, isSafe(before))
	})
}

func TestRestartSafeFailsUnlessKnownToBeSafe(t *testing.T) {
	always := func(int) bool { return true }
	for _, c := range []struct {
		address string
		code    int
		want    string
	}{
		{startRestartNode(t, always, true).address, exitOK, `"restart_safe": true`},
		{testenv.RefusingAddr(t), exitFailed, "cannot tell"},
		{startRestartNode(t, always, false).address, exitConflict, "does not respond"},
		{startNode(t).HTTPAddr().String(), exitConflict, `"restart_safe": false`},
		{serveRoute(t, "/v1/status", http.StatusOK, `{}`), exitFailed, "cannot tell"},
		{serveRoute(t, "/v1/status", http.StatusOK, `{"state": "serving", "gateway": true}`), exitUsage,
			"is a gateway"},
	} {
		checkContains(t, "the output", runExpecting(t, c.code, "status", "--restart-safe", "--json", "--http", c.address), c.want)
	}
}

func TestRestartSafeWaits(t *testing.T) {
	testenv.SkipIfShort(t)
	n := startRestartNode(t, func(request int) bool { return request == 2 }, true)
	checkContains(t, "the output", runExpecting(t, exitOK, "status", "--restart-safe", "--wait", "--http", n.address), "a restart is safe")
	checkContains(t, "the error", runExpecting(t, exitConflict, "status", "--restart-safe", "--wait", "--timeout=1ms", "--http", n.address), "waited 1ms")
	checkContains(t, "the error", runExpecting(t, exitUsage, "status", "--wait"), "requires --restart-safe")
}
