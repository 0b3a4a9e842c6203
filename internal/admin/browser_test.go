package admin

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
)

// degradedCluster is a fake cluster in three zones whose second node is down.
type degradedCluster struct {
	fakeCluster
	nodes int
	job   *api.Job
}

func (c degradedCluster) Nodes(context.Context) (api.NodeList, error) {
	list := api.NodeList{Cluster: "c", Epoch: 7, Buckets: 1024, Quorum: api.Quorum{N: 3, R: 2, W: 2}, LiveReplicas: []api.LiveReplicaCount{{Replicas: 2, Buckets: 12}, {Replicas: 3, Buckets: 1012}}}
	list.FaultTolerance = &api.FaultTolerance{Nodes: c.nodes, Buckets: 1024, Unreachable: []string{"n2"}, CriticalNodes: []string{"n1", "n3"}, Zones: []string{"a", "b", "c"}}
	list.Job = c.job
	for i := 1; i <= c.nodes; i++ {
		list.Nodes = append(list.Nodes, api.Node{
			ID: fmt.Sprint("n", i), Peer: fmt.Sprintf("10.0.0.%d:11011", i), Zone: []string{"a", "b", "<b>c"}[i%3], State: "attached",
			Alive: i != 2, Present: 3072 / c.nodes, Limit: 1 << 30, Used: 1 << 20,
		})
	}
	return list, nil
}

func (c degradedCluster) History(context.Context) (api.History, error) {
	h := api.History{SampleSeconds: 10}
	for i := 1; i <= c.nodes; i++ {
		samples := []int64{100, 200, 300}
		h.Nodes = append(h.Nodes, api.NodeHistory{
			Node: fmt.Sprint("n", i), EndedAt: time.Now().UnixMilli(), Reads: samples, Writes: samples, Failures: []int64{0, 0, 0}, ReadP99: samples, WriteP99: samples,
		})
	}
	return h, nil
}

// renderInBrowser returns the DOM that Chromium renders for url, without the script.
func renderInBrowser(t *testing.T, url string) string {
	t.Helper()
	program, err := exec.LookPath("chromium")
	if err != nil {
		if os.Getenv("UNKAI_CI") == "1" {
			t.Fatal(err)
		}
		t.Skip("chromium is not installed")
	}
	profile, err := os.MkdirTemp("", "chromium")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(profile) }) // Leftover browser processes may still be writing to it.
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir=" + profile,
		// Virtual time pauses during requests, so the speed of the machine does not matter.
		"--virtual-time-budget=2000", "--dump-dom", url,
	}
	if os.Geteuid() == 0 {
		args = append([]string{"--no-sandbox"}, args...) // it does not start as root otherwise
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var stderr strings.Builder
	browser := exec.CommandContext(ctx, program, args...)
	browser.Stderr = &stderr
	out, err := browser.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, stderr.String())
	}
	return regexp.MustCompile(`(?s)<script>.*?</script>`).ReplaceAllString(string(out), "")
}

// The page shows the problem, the time to repair it, and every node of a small or large cluster.
func TestPageInABrowser(t *testing.T) {
	cells := regexp.MustCompile(`<span class="cell [a-z]+"`)
	for _, c := range []struct {
		nodes, cells int
		job          *api.Job
		wantText     []string
	}{
		{3, 0, &api.Job{Kind: "replace", State: api.JobRunning, ExpectedSeconds: 75}, []string{"About 1m15s in total", "1 of 3 nodes is down: 10.0.0.2:11011", "Tolerates no further failure", "✕ 10.0.0.2:11011", "▮ 10.0.0.1:11011", "▮ 10.0.0.3:11011", "12 buckets: 2 of 3", "&lt;b&gt;c"}},
		{256, 256, &api.Job{Kind: "replace", State: api.JobRunning, ExpectedSeconds: 75, SecondsLeft: 62}, []string{">1m2s<", "1 of 256 nodes is down: 10.0.0.2:11011", "any 1 of 253 nodes", "safe to restart: 253", "10.0.0.256:11011: up", "&lt;b&gt;c"}},
	} {
		s := New(Config{Status: fixedStatus(servingStatus()), Cluster: degradedCluster{nodes: c.nodes, job: c.job}, Operator: fakeCluster{}, Log: slog.New(slog.DiscardHandler)})
		web := httptest.NewServer(s.http.Handler)
		page := renderInBrowser(t, web.URL)
		web.Close()
		for _, text := range append(c.wantText, "Operations/s:", "cart:7", "reported by ") {
			if !strings.Contains(page, text) {
				t.Errorf("%d nodes: the page lacks %q", c.nodes, text)
			}
		}
		if got := len(cells.FindAllString(page, -1)); got != c.cells {
			t.Errorf("%d nodes: got %d cells, want %d", c.nodes, got, c.cells)
		}
		if t.Failed() {
			t.Fatal(page)
		}
	}
}
