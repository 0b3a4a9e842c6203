package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// changeAfterComparison returns the --http flag of a proxy that reports all buckets of n as suspect. It sends a
// client's requests between the comparison of a merge and its writes.
func changeAfterComparison(t *testing.T, n *node.Node, requests string) string {
	loss := new(api.DataLoss)
	for b := range n.Status().Buckets {
		loss.Suspect = append(loss.Suspect, b)
	}
	target := strings.TrimPrefix(reportDataLoss(t, n, loss), "--http=")
	proxy := testenv.NewTransparentProxy(target)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	var comparisons atomic.Int64
	proxy.ModifyResponse = func(r *http.Response) error {
		switch {
		case strings.HasSuffix(r.Request.URL.Path, "/compare") && comparisons.Add(1) > 1: // The first one has no keys
			sendMemcached(t, n.ClientAddr().String(), requests+"mn", "MN")
		case strings.HasSuffix(r.Request.URL.Path, "/merged"): // The node knows of no loss
			err := r.Body.Close()
			r.StatusCode, r.Header, r.Body = http.StatusOK, http.Header{}, io.NopCloser(bytes.NewBufferString("{}"))
			return err
		}
		return nil
	}
	s := httptest.NewServer(proxy)
	t.Cleanup(s.Close)
	return "--http=" + s.Listener.Addr().String()
}

func TestMergeRespectsChangesAfterComparison(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	runExpecting(t, exitOK, "namespace", "set", "g:", "--hash-tags", "--yes", httpFlag(n))
	send := func(requests string) string { return sendMemcached(t, n.ClientAddr().String(), requests+"mn", "MN") }
	keys := []string{"unchanged", "persisted", "g:{a}persisted", "written", "deleted"}
	for _, key := range keys {
		send("ms " + key + " 5 T5000\r\nsaved\r\n")
	}
	runExpecting(t, exitOK, "backup", dir, httpFlag(n))
	for _, key := range keys { // The chosen unique hides which value is newer
		send("ms " + key + " 5 T9000 E7\r\nother\r\n")
	}
	proxy := changeAfterComparison(t, n,
		"touch persisted 0\r\ntouch g:{a}persisted 0\r\nms written 6\r\nclient\r\ndelete deleted\r\n")
	output := runExpecting(t, exitFailed, "restore", dir, "--merge", "--overwrite", proxy, endpointFlag(n))
	checkContains(t, "the output", output, "stored 3 keys", `["deleted"]`)
	for key, want := range map[string]string{
		"unchanged":      "saved",
		"persisted":      "t-1\r\nsaved",
		"g:{a}persisted": "t-1\r\nsaved",
		"written":        "t-1\r\nclient",
		"deleted":        "EN",
	} {
		if got := send("mg " + key + " v t\r\n"); !strings.Contains(got, want) {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
}
