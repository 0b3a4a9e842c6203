package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/process/stats"
	"unkai/internal/security/auth"
)

// servingStatus returns a status in which every number differs.
func servingStatus() api.Status {
	return api.Status{
		Ready: true, State: "serving", Version: "1.2.3", Uptime: 90.5, Node: "0000000000000abc",
		Addresses: api.Addresses{Listen: "127.0.0.1:1", Peer: "127.0.0.1:2", HTTP: "127.0.0.1:3"},
		StoreKind: "disk", Sync: "always", Clock: &api.ClockStatus{},
		Zone: "z1", Incarnation: 4, Epoch: 5, Buckets: 1024, Quorum: &api.Quorum{N: 3, R: 2, W: 2},
		Store:   &api.StoreStatus{Kind: "disk", Items: 10, Other: api.OtherStats{"syncs": []byte("16")}},
		Clients: &api.ClientsStatus{Connections: 21, Counts: map[string]int64{"cmd_get": 55}},
		FaultTolerance: &api.FaultTolerance{
			Writes: api.Tolerance{Nodes: 40, WithoutQuorum: 41}, Reads: api.Tolerance{Nodes: 42, WithoutQuorum: 43}, Buckets: 44, Migrating: 45,
			Unreachable: []string{"a", "b"}, CriticalNodes: []string{}, Managers: api.ManagerQuorum{Nodes: []string{"a", "b", "c"}, Alive: 46}, RestartSafe: true,
		},
		Links: []api.Link{{
			Node: "0000000000000def", Up: true, RoundTrip: 0.5, InFlight: 50, QueuedBytes: 51, Calls: 52, Rejected: 53,
			Timeouts: 54, Lost: 55, Connects: 56, BytesIn: 57, BytesOut: 58,
		}},
		Latencies: &api.Latencies{Reads: api.NewLatency(77, 78*time.Millisecond)},
		Repair: &api.RepairStatus{
			PurgeBacklog: []api.PurgeBacklog{{Reason: "away", Node: "a", Items: 105, Bytes: 106}},
		},
		AutoReplaceSeconds: new(86.5), Forecasts: []api.Forecast{{Node: "a", Action: "replace", Replacement: "b", Seconds: 87.5, BlockedReason: "c"}},
		Job: &api.Job{Planned: api.MigrationSize{Replicas: 80, Bytes: 81}, Migrated: api.MigrationSize{Replicas: 82, Bytes: 83}, SecondsLeft: 84.5, Rate: 85.5},
	}
}

func newServer(s func() api.Status) *Server {
	return New(Config{Status: s, Cluster: fakeCluster{}, Operator: fakeCluster{}, Log: slog.New(slog.DiscardHandler)})
}

func fixedStatus(s api.Status) func() api.Status { return func() api.Status { return s } }

func doRequest(s *Server, method, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.http.Handler.ServeHTTP(w, httptest.NewRequest(method, path, nil))
	return w
}

func TestHealth(t *testing.T) {
	full := servingStatus()
	full.Store.Full = true
	for _, test := range []struct {
		name     string
		snapshot api.Status
		path     string
		code     int
		wantBody string
	}{
		{"serving", servingStatus(), "/healthz", 200, "ok"},
		{"serving", servingStatus(), "/readyz", 200, "ready\n"},
		{"starting", api.Status{State: "starting"}, "/healthz", 200, "ok"},
		{"starting", api.Status{State: "starting"}, "/readyz", 503, "not ready: starting"},
		{"full", full, "/readyz", 200, "more space are rejected"},
	} {
		w := doRequest(newServer(fixedStatus(test.snapshot)), "GET", test.path)
		if w.Code != test.code || !strings.Contains(w.Body.String(), test.wantBody) {
			t.Errorf("%s %s: %d %q, want %d and %q", test.name, test.path, w.Code, w.Body, test.code, test.wantBody)
		}
	}
}

// Before a node knows its users, it serves its status but not its profiles.
func TestRoutesBeforeUsersAreKnown(t *testing.T) {
	authenticator := auth.New(auth.Config{Topology: func() *topology.Topology { return nil }, LocalPassword: "secret"})
	s := New(Config{Status: fixedStatus(api.Status{State: "joining"}), Authenticator: authenticator, Log: slog.New(slog.DiscardHandler)})
	for path, code := range map[string]int{"/v1/status": 200, "/metrics": 200, "/debug/pprof/": 503, "/debug/pprof/cmdline": 503} {
		if w := doRequest(s, "GET", path); w.Code != code {
			t.Errorf("%s: %d", path, w.Code)
		}
	}
	r, w := httptest.NewRequest("GET", "/debug/pprof/cmdline", nil), httptest.NewRecorder()
	r.SetBasicAuth(auth.LocalUsername, "secret")
	if s.http.Handler.ServeHTTP(w, r); w.Code != 200 {
		t.Errorf("with the local password: got %d %s, want 200", w.Code, w.Body)
	}
}

func TestRoutes(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	for _, test := range []struct {
		method, path string
		code         int
	}{
		{"GET", "/", 200},
		{"HEAD", "/", 200},
		{"GET", "/nonsense", 404},
		{"POST", "/v1/status", 405},
		{"DELETE", "/metrics", 405},
		{"GET", "/debug/pprof/", 200},
		{"GET", "/debug/pprof/goroutine?debug=1", 200},
		{"GET", "/debug/pprof/cmdline", 200},
	} {
		if w := doRequest(s, test.method, test.path); w.Code != test.code {
			t.Errorf("%s %s: %d, want %d", test.method, test.path, w.Code, test.code)
		}
	}
	// Every route in the index exists.
	for line := range strings.Lines(doRequest(s, "GET", "/").Body.String()) {
		if strings.HasPrefix(line, "/") {
			method, code := "GET", 200
			if strings.Contains(line, "POST: ") {
				method, code = "POST", 400 // The route requires a JSON body.
			}
			if path := strings.Fields(line)[0]; doRequest(s, method, path+"?key=x").Code != code {
				t.Errorf("the index lists %s, which does not exist", path)
			}
		}
	}
}

func TestStatus(t *testing.T) {
	w := doRequest(newServer(fixedStatus(servingStatus())), "GET", "/v1/status")
	if got := w.Header().Get("Content-Type"); got != "application/json" {
		t.Errorf("content type %q", got)
	}
	var got api.Status
	d := json.NewDecoder(bytes.NewReader(w.Body.Bytes()))
	d.DisallowUnknownFields()
	if err := d.Decode(&got); err != nil {
		t.Fatalf("%v\n%s", err, w.Body)
	}
	want := api.Status{
		Clock: &api.ClockStatus{}, AutoReplaceSeconds: new(86.5), Forecasts: servingStatus().Forecasts,
		Ready: true, State: "serving", Version: "1.2.3", Uptime: 90.5, Node: "0000000000000abc",
		Addresses: api.Addresses{Listen: "127.0.0.1:1", Peer: "127.0.0.1:2", HTTP: "127.0.0.1:3"},
		Latencies: &api.Latencies{Reads: &api.Latency{Batches: 77, P99: 0.078}},
		Zone:      "z1", Incarnation: 4, Epoch: 5, Buckets: 1024, Quorum: &api.Quorum{N: 3, R: 2, W: 2},
		Store: servingStatus().Store, Clients: servingStatus().Clients, Repair: servingStatus().Repair,
		Job: servingStatus().Job, FaultTolerance: servingStatus().FaultTolerance, Links: servingStatus().Links,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v\n%s", got, want, w.Body)
	}
}

func TestStatusWhileStarting(t *testing.T) {
	s := stats.NewStatus("1.2.3", 0, "starting", nil)
	w := doRequest(newServer(fixedStatus(s)), "GET", "/v1/status")
	var got map[string]any
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got["ready"] != false || got["state"] != "starting" || got["version"] != "1.2.3" {
		t.Errorf("%s", w.Body)
	}
	for _, part := range []string{"epoch", "store", "clients", "rounds", "quorum", "survival", "links", "deciding", "operations", "repair", "auto_replace_seconds"} {
		if _, ok := got[part]; ok {
			t.Errorf("the status of a starting node contains %s:\n%s", part, w.Body)
		}
	}
}

// startServing serves s on loopback. It returns the address and a channel for the result of Serve.
func startServing(t *testing.T, s *Server) (string, <-chan error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	return l.Addr().String(), served
}

func TestServeAndShutdown(t *testing.T) {
	entered, release := make(chan struct{}), make(chan struct{})
	var calls atomic.Int64
	s := newServer(func() api.Status {
		if calls.Add(1) == 1 {
			close(entered)
			<-release
		}
		return servingStatus()
	})
	addr, served := startServing(t, s)
	got := make(chan error, 1)
	go func() {
		resp, err := http.Get("http://" + addr + "/v1/status")
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
		got <- err
	}()
	<-entered
	shutdownErr := make(chan error, 1)
	go func() { shutdownErr <- s.Shutdown(context.Background()) }()
	if err := <-served; err != nil {
		t.Errorf("Serve: %v", err)
	}
	select {
	case err := <-shutdownErr:
		t.Fatalf("Shutdown did not wait for a request: %v", err)
	default:
	}
	close(release)
	if err := <-got; err != nil {
		t.Errorf("the request in flight failed: %v", err)
	}
	if err := <-shutdownErr; err != nil {
		t.Errorf("Shutdown: %v", err)
	}
	if c, err := net.Dial("tcp", addr); err == nil {
		c.Close()
		t.Error("the port is still open after Shutdown")
	}
}

func TestShutdownBeforeServe(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	if err := s.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	addr, served := startServing(t, s)
	if err := <-served; err != nil {
		t.Error(err)
	}
	if c, err := net.Dial("tcp", addr); err == nil {
		c.Close()
		t.Error("the port is still open")
	}
}

func TestShutdownAbortsRequestsWhenContextEnds(t *testing.T) {
	entered, release := make(chan struct{}), make(chan struct{})
	s := newServer(func() api.Status { close(entered); <-release; return servingStatus() })
	addr, served := startServing(t, s)
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	<-entered
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := s.Shutdown(ctx); err == nil {
		t.Error("Shutdown aborted a request but returned nil")
	}
	if b, err := io.ReadAll(c); len(b) > 0 {
		t.Errorf("got %q, %v", b, err)
	}
	close(release)
	if err := <-served; err != nil {
		t.Error(err)
	}
}

func TestHeadersAreLimited(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	addr, _ := startServing(t, s)
	defer func() { _ = s.Shutdown(context.Background()) }()
	r, err := http.NewRequest("GET", "http://"+addr+"/", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("X-Long", strings.Repeat("x", 4*maxHeaderBytes))
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("header of %d bytes: got %s, want 431", 4*maxHeaderBytes, resp.Status)
	}
}

// fakeCluster is a fake cluster of one node.
type fakeCluster struct{}

func (fakeCluster) Nodes(context.Context) (api.NodeList, error) {
	return api.NodeList{Cluster: "c", Nodes: []api.Node{{ID: "n1", State: "attached"}}}, nil
}

func (fakeCluster) Locate(key []byte) (api.Location, error) {
	if len(key) > 250 {
		return api.Location{}, fmt.Errorf("%w: too long", api.ErrBadRequest)
	}
	return api.Location{Key: string(key), Replicas: []string{"n1"}}, nil
}

func (l fakeCluster) Explain(_ context.Context, key []byte) (api.Explanation, error) {
	if string(key) == "k" {
		return api.Explanation{}, errors.New("not a member yet")
	}
	location, err := l.Locate(key)
	return api.Explanation{Location: location, States: []api.ReplicaState{{Node: "n1", Exists: true}}}, err
}

func (fakeCluster) HotKeys(context.Context) (api.HotKeys, error) {
	return api.HotKeys{Keys: []api.HotKey{{Key: "cart:7", Rate: 41, Replicas: []string{"n1"}}}}, nil
}

func (fakeCluster) SlowOperations(_ context.Context, threshold time.Duration) (api.SlowLog, error) {
	return api.SlowLog{ThresholdSeconds: threshold.Seconds(), Operations: []api.SlowOperation{{Key: "cart:7", Kind: "set", Seconds: 0.2}}}, nil
}

func (fakeCluster) History(context.Context) (api.History, error) {
	return api.History{SampleSeconds: 10, Nodes: []api.NodeHistory{{Node: "n1", Reads: []int64{7, 8}}}}, nil
}

func TestClusterRoutes(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	for path, want := range map[string]struct {
		code     int
		wantBody string
	}{
		"/v1/nodes":               {200, `"id": "n1"`},
		"/v1/locate?key=cart%207": {200, `"key": "cart 7"`},
		"/v1/locate":              {400, "is required"},
		"/v1/locate?key=" + strings.Repeat("k", 251): {400, "too long"},
		"/v1/explain?key=x":                          {200, `"exists": true`},
		"/v1/explain?key=k":                          {503, "not a member yet"},
		"/v1/hot":                                    {200, `"key": "cart:7"`},
		"/v1/history":                                {200, `"reads":[7,8]`},
		"/v1/slow":                                   {200, `"operation": "set"`},
	} {
		if w := doRequest(s, "GET", path); w.Code != want.code || !strings.Contains(w.Body.String(), want.wantBody) {
			t.Errorf("%s: %d, %s", path, w.Code, w.Body)
		}
	}
}

func TestRemovingGatewaysRequiresOperate(t *testing.T) {
	s := newPageServer(t, degradedCluster{nodes: 3})
	for user, want := range map[string]int{"": 401, "app": 403, "watcher": 403, "ops": 200} {
		r := httptest.NewRequest("POST", "/v1/gateways/remove", strings.NewReader(`{"all":true}`))
		r.Header.Set("Content-Type", "application/json")
		if user != "" {
			r.SetBasicAuth(user, "secret")
		}
		w := httptest.NewRecorder()
		if s.http.Handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("user %q: got %d %s, want %d", user, w.Code, w.Body, want)
		}
	}
}
