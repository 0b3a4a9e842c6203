package integration_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/health/finding"
	"unkai/internal/node"
)

// This file holds the requests of an operator, except those for jobs.

// post sends an admin request. It decodes a successful response into out.
func post(t *testing.T, n *node.Node, path string, v, out any) (int, string) {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := httpClient(t).Post("http://"+n.HTTPAddr().String()+path, "application/json", bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if b, err = io.ReadAll(resp.Body); err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode == http.StatusOK && out != nil {
		if err := json.Unmarshal(b, out); err != nil {
			t.Fatalf("%s: %v", b, err)
		}
	}
	return resp.StatusCode, string(b)
}

// fetchBody returns the body of an HTTP GET to a node.
func fetchBody(t *testing.T, n *node.Node, path string) string {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func checkContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(text, p) {
			t.Errorf("%q is not in\n%s", p, text)
		}
	}
}

func fetchStatus(t *testing.T, n *node.Node) (s api.Status) {
	t.Helper()
	if err := json.Unmarshal([]byte(fetchBody(t, n, "/v1/status")), &s); err != nil {
		t.Fatal(err)
	}
	return s
}

func fetchStatusAt(t *testing.T, httpAddr net.Addr) (s api.Status) {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + httpAddr.String() + "/v1/status")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&s); err != nil {
		t.Fatal(err)
	}
	return s
}

// backOff pauses a poll that began at start. The pause grows, because each status costs a call to every node.
func backOff(start time.Time) {
	time.Sleep(min(20*time.Millisecond+time.Since(start)/10, 250*time.Millisecond))
}

// awaitStatus polls until want accepts a node's status. It also returns the findings and the fault
// tolerance as text.
func awaitStatus(t *testing.T, n *node.Node, want func(*api.Status) bool) (s api.Status, summary string) {
	t.Helper()
	for start := time.Now(); ; backOff(start) {
		s = api.Status{}
		if err := json.Unmarshal([]byte(fetchBody(t, n, "/v1/status")), &s); err != nil {
			t.Fatal(err)
		}
		if s.FaultTolerance != nil && want(&s) {
			for _, f := range s.Findings {
				summary += finding.Label(f) + ": " + f.Describe() + "\n"
			}
			for _, l := range s.FaultTolerance.Describe() {
				summary += l.Label + ": " + l.Text + "\n"
			}
			return s, summary
		}
		if time.Since(start) > testTimeout {
			t.Fatalf("timed out; last fault tolerance: %+v", s.FaultTolerance)
		}
	}
}

func fetchNodes(t testing.TB, n *node.Node) api.NodeList {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/nodes")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	var out api.NodeList
	if err := json.Unmarshal(b, &out); err != nil {
		t.Fatalf("%s: %v", b, err)
	}
	return out
}

// awaitNodes polls the node list until want accepts it.
func awaitNodes(t *testing.T, n *node.Node, want func(api.NodeList) bool) api.NodeList {
	t.Helper()
	for start := time.Now(); ; backOff(start) {
		switch all := fetchNodes(t, n); {
		case want(all):
			return all
		case time.Since(start) > testTimeout:
			t.Fatalf("timed out; last node list: %+v", all)
		}
	}
}

func fetchNodeID(t *testing.T, n *node.Node) string {
	t.Helper()
	for _, m := range fetchNodes(t, n).Nodes {
		if m.Peer == n.PeerAddr() {
			return m.ID
		}
	}
	t.Fatal("the node is missing from its own node list")
	return ""
}

func readyz(t *testing.T, address string) (int, string, error) {
	resp, err := httpClient(t).Get("http://" + address + "/readyz")
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// mustReadyz returns the status code and body of /readyz.
func mustReadyz(t *testing.T, n *node.Node) (int, string) {
	t.Helper()
	code, text, err := readyz(t, n.HTTPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	return code, text
}

// awaitReadyz waits until /readyz returns code and a body that contains text.
func awaitReadyz(t *testing.T, address string, code int, text string) {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(5 * time.Millisecond) {
		got, body, err := readyz(t, address)
		if err == nil && got == code && strings.Contains(body, text) {
			return
		}
		if time.Now().After(until) {
			t.Fatalf("/readyz: %d %q, %v; want %d %q", got, body, err, code, text)
		}
	}
}

// expectHTTPStatus requests path from n. An empty host means the node's address.
func expectHTTPStatus(t *testing.T, n *node.Node, host, path string, want int) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+n.HTTPAddr().String()+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	resp, err := httpClient(t).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != want {
		t.Errorf("%s%s at %v: got %s, want %d", host, path, n.HTTPAddr(), resp.Status, want)
	}
}

func fetchMetrics(t *testing.T, address string) string {
	t.Helper()
	resp, err := http.Get("http://" + address + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func fetchMetric(t *testing.T, n *node.Node, name string) int {
	t.Helper()
	for line := range strings.Lines(fetchBody(t, n, "/metrics")) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			v, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				t.Fatal(err)
			}
			return int(v)
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

// fetchKeyPage returns the response of a node or gateway to GET /v1/keys.
func fetchKeyPage(t *testing.T, n interface{ HTTPAddr() net.Addr }, query string, code int) string {
	t.Helper()
	w, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/keys?" + query)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Body.Close() }()
	body, err := io.ReadAll(w.Body)
	if err != nil || w.StatusCode != code {
		t.Fatalf("%s: %s %s %v", query, w.Status, body, err)
	}
	return string(body)
}

func setNamespace(t *testing.T, n *node.Node, req api.NamespaceRequest) api.NamespaceList {
	t.Helper()
	all, err := n.Operator().SetNamespace(t.Context(), req)
	if err != nil {
		t.Fatalf("%+v: %v", req, err)
	}
	return all
}

// setCartQuorum sets R and W for the prefix "cart:".
func setCartQuorum(t *testing.T, n *node.Node, r, w int) {
	t.Helper()
	setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "cart:", R: r, W: w})
}

// runRepair starts a repair on the first node and polls all nodes in turn until it ends.
func runRepair(t *testing.T, req api.RepairRequest, all ...*node.Node) (r api.RepairReport) {
	t.Helper()
	if code, text := post(t, all[0], "/v1/repair", req, &r); code != 200 {
		t.Fatalf("%d %s", code, text)
	}
	id := r.ID
	for at, until := 0, time.Now().Add(testTimeout); r.Running; at++ {
		if time.Now().After(until) {
			t.Fatalf("the repair did not finish: %+v", r)
		}
		time.Sleep(20 * time.Millisecond)
		resp, err := httpClient(t).Get("http://" + all[at%len(all)].HTTPAddr().String() + "/v1/repair?id=" + id)
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close() // The body was read in full
		r = api.RepairReport{}
		if err := json.Unmarshal(b, &r); err != nil || r.ID != id {
			t.Fatalf("%s: %v", b, err)
		}
	}
	return r
}
