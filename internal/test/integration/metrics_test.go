package integration_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

func scrapeMetrics(t *testing.T, n *node.Node) string {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// A node lists a gateway's operations, but leaves them out of its own histogram.
func TestGatewayReportsToNodes(t *testing.T) {
	testenv.SkipIfShort(t)
	n := startMember(t, "memory", t.TempDir())
	dialGateway(t, startGateway(t, n, ""))("set k 0 0 1\r\nv\r\nget k k2\r\n", "END\r\n")
	pollUntil(t, "the gateway's counters", func() bool {
		all := fetchNodes(t, n).GatewayList
		return len(all) == 1 && all[0].Address == "127.0.0.1" && all[0].Report != nil && all[0].Report.Reads == 2 && all[0].Report.Writes == 1
	})
	if !strings.Contains(scrapeMetrics(t, n), `unkai_request_duration_seconds_count{operation="set"} 0`) {
		t.Error("the node observed an operation of the gateway's client")
	}
}

// A node that was not running during a backup learns its time from the others.
func TestNewNodeLearnsLastBackup(t *testing.T) {
	testenv.SkipIfShort(t)
	backupTime := func(n *node.Node) string {
		_, rest, _ := strings.Cut(scrapeMetrics(t, n), "\nunkai_backup_last_success_timestamp_seconds ")
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
	first := startMember(t, "memory", t.TempDir())
	if got := backupTime(first); got != "" {
		t.Errorf("got a backup time of %s before any backup", got)
	}
	resp, err := httpClient(t).Post("http://"+first.HTTPAddr().String()+"/v1/backup/completed", "application/json", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	want := backupTime(first)
	if resp.StatusCode != http.StatusOK || want == "" {
		t.Fatalf("got status %d and backup time %q", resp.StatusCode, want)
	}
	second := startMember(t, "memory", t.TempDir(), first.PeerAddr())
	pollUntil(t, "the backup time on the second node", func() bool { return backupTime(second) == want })
}
