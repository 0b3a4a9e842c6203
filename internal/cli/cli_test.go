package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

var update = flag.Bool("update", false, "rewrite the files in testdata and the generated pages in docs/reference")

// testApp runs commands with fake streams, environment and signals.
type testApp struct {
	in       string
	out, err syncBuffer
	env      map[string]string
	terminal bool
	signals  chan os.Signal
	start    func(context.Context, node.Config) (server, error)
}

// syncBuffer is a buffer that is safe for concurrent use.
type syncBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func newTestApp() *testApp { return &testApp{signals: make(chan os.Signal, 2)} }

func (s *testApp) run(args ...string) int {
	o := &app{
		in: strings.NewReader(s.in), out: &s.out, err: &s.err, env: fakeEnv(s.env), terminal: s.terminal,
		notifySignals: func() (<-chan os.Signal, func()) { return s.signals, func() {} },
		startNode:     s.start,
	}
	return o.run(args)
}

// fakeServer is a server whose behavior the test controls.
type fakeServer struct {
	cfg     node.Config
	done    chan struct{}
	err     error
	stop    func(context.Context) error
	stopped int
}

func resolveAddr(a string) net.Addr {
	if a == "" {
		return nil
	}
	addr, err := net.ResolveTCPAddr("tcp", a)
	if err != nil {
		panic(err)
	}
	return addr
}

func (p *fakeServer) ClientAddr() net.Addr  { return resolveAddr(p.cfg.Listen) }
func (p *fakeServer) HTTPAddr() net.Addr    { return resolveAddr(p.cfg.HTTP) }
func (p *fakeServer) Done() <-chan struct{} { return p.done }
func (p *fakeServer) Err() error            { return p.err }

func (p *fakeServer) Stop(ctx context.Context) error {
	p.stopped++
	if p.stop == nil {
		return nil
	}
	return p.stop(ctx)
}

// useServer makes 'unkai serve' start p, and call onStart if it is not nil.
func (s *testApp) useServer(p *fakeServer, onStart func()) {
	p.done = make(chan struct{})
	s.start = func(_ context.Context, cfg node.Config) (server, error) {
		p.cfg = cfg
		if onStart != nil {
			onStart()
		}
		return p, nil
	}
}

// checkContains checks that text contains each of want, ignoring differences in white space.
func checkContains(t *testing.T, what, text string, want ...string) {
	t.Helper()
	words := func(s string) string { return " " + strings.Join(strings.Fields(s), " ") + " " }
	for _, w := range want {
		if !strings.Contains(words(text), strings.TrimSpace(words(w))) {
			t.Errorf("%s does not contain %q:\n%s", what, w, text)
		}
	}
}

func TestHelp(t *testing.T) {
	for _, command := range []string{"serve", "status", "version", "completion"} {
		s := newTestApp()
		if code := s.run(command, "--help"); code != 0 || s.err.String() != "" {
			t.Errorf("%s --help: %d %s", command, code, s.err.String())
		}
		golden := filepath.Join("testdata", "help-"+command+".txt")
		if *update {
			if err := os.WriteFile(golden, []byte(s.out.String()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(golden)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.out.String(); got != string(want) {
			t.Errorf("the help of %s differs from %s (run go test -update and review the diff):\n%s", command, golden, got)
		}
	}
}

func TestEveryCommandHasSummaryAndExample(t *testing.T) {
	o := &app{}
	root := o.rootCommand()
	for _, cmd := range append(root.Commands(), root) {
		if cmd.Short == "" || !strings.Contains(cmd.Example, "unkai "+strings.TrimPrefix(cmd.Name(), "unkai")) {
			t.Errorf("%s: %q\n%s", cmd.CommandPath(), cmd.Short, cmd.Example)
		}
	}
	s := newTestApp()
	if code := s.run(); code != 0 {
		t.Errorf("unkai alone: %d %s", code, s.err.String())
	}
	for _, cmd := range root.Commands() {
		checkContains(t, "the help of unkai", s.out.String(), "  "+cmd.Name())
	}
}

func TestUsageErrors(t *testing.T) {
	file := writeTempFile(t, "max-value = 12\n")
	for _, test := range []struct {
		args []string
		env  map[string]string
		want []string
	}{
		{[]string{"serv"}, nil, []string{`unkai: unknown command "serv"; did you mean "serve"?`, "See 'unkai --help'."}},
		{[]string{"serve", "here"}, nil, []string{`unexpected argument "here": this command takes no arguments`, "See 'unkai serve --help'."}},
		{[]string{"serve", "--max-conns", "3"}, nil, []string{"unknown flag: --max-conns; did you mean --max-connections?"}},
		{[]string{"serve", "--sync", "often"}, nil, []string{"--sync", "must be always, interval or off"}},
		{[]string{"serve", "--cache", "12q"}, nil, []string{"--cache", "must be a size"}},
		{[]string{"serve"}, map[string]string{"UNKAI_STORE": "tape"}, []string{`unkai serve: UNKAI_STORE: store: "tape": must be disk or memory`}},
		{[]string{"serve", "--config", file}, nil, []string{"max-value: 12 ", "(from " + file + ":1)"}},
		{[]string{"serve", "--config", "/nowhere/unkai.toml"}, nil, []string{"/nowhere/unkai.toml"}},
		{[]string{"serve", "--join", "10.0.0.1"}, nil, []string{"join: ", "must be HOST:PORT", "(from --join)"}},
		{[]string{"serve"}, map[string]string{"UNKAI_JOIN": "a"}, []string{"must be HOST:PORT", "(from UNKAI_JOIN)"}},
		{[]string{"serve", "--r", "0", "--w", "4"}, nil, []string{"quorum 3:0:4: R and W must be from 1 to N", "(from --r, --w)"}},
		{[]string{"serve", "--peer", "here"}, nil, []string{"peer: ", "(from --peer)"}},
		{[]string{"serve", "--data", "", "--listen", "x"}, nil, []string{"unkai serve: data: ", "\nunkai serve: listen: "}},
		{[]string{"status", "--http", "off"}, nil, []string{"http: "}},
		{[]string{"completion"}, nil, []string{"unkai completion: "}},
		{[]string{"completion", "tcsh"}, nil, []string{"tcsh"}},
		{[]string{"version", "x"}, nil, []string{`unexpected argument "x"`}},
		{[]string{"status", "--http", "here"}, nil, []string{`http: "here" is not HOST:PORT, as in 127.0.0.1:11080`}},
		{[]string{"serve", "--listen", "11211"}, nil, []string{`listen: "11211" is not HOST:PORT, as in 127.0.0.1:11211 (from --listen)`}},
		{[]string{"gateway", "--join", "a:1", "--listen", "11211"}, nil, []string{`listen: "11211" is neither HOST:PORT, as in 127.0.0.1:11211, nor the path of a Unix socket (from --listen)`}},
		{[]string{"import", "memcached", "here"}, nil, []string{`memcached: "here" is not HOST:PORT, as in 127.0.0.1:11211`}},
		{[]string{"restore", "x", "--endpoint", "a:1,here"}, nil, []string{`endpoint: "here" is not HOST:PORT`}},
		{[]string{"verify", "--endpoints", "here"}, nil, []string{`endpoints: "here" is not HOST:PORT`}},
		{[]string{"bench", "--endpoint", "here"}, nil, []string{`endpoint: "here" is not HOST:PORT`}},
		{[]string{"explain", ""}, nil, []string{`invalid key "": it is 0 bytes long, but must be 1 to 250`}},
		{[]string{"locate", "k", strings.Repeat("k", 251)}, nil, []string{"it is 251 bytes long, but must be 1 to 250"}},
		{[]string{"plan", "detach"}, nil, []string{"usage: 'unkai plan detach NODE…'; 'unkai nodes' lists the nodes"}},
		{[]string{"weigh", "a", "-1"}, nil, []string{"unkai weigh: -1: negative numbers are not allowed"}},
		{[]string{"job", "stop"}, nil, []string{`unknown command "stop" for "unkai job"`}},
	} {
		t.Run(strings.Join(test.args, " "), func(t *testing.T) {
			s := newTestApp()
			s.env = test.env
			s.start = func(context.Context, node.Config) (server, error) {
				return nil, errors.New("the node was started despite a usage error")
			}
			code := s.run(test.args...)
			if code != exitUsage || s.out.String() != "" {
				t.Errorf("exit code %d, stdout %q", code, s.out.String())
			}
			checkContains(t, "stderr", s.err.String(), test.want...)
		})
	}
}

func TestVersion(t *testing.T) {
	s := newTestApp()
	if code := s.run("version"); code != 0 {
		t.Fatal(code, s.err.String())
	}
	checkContains(t, "version", s.out.String(), "unkai "+version, "go1.")
	s = newTestApp()
	if code := s.run("version", "--json"); code != 0 {
		t.Fatal(code, s.err.String())
	}
	var b buildInfo
	if err := json.Unmarshal([]byte(s.out.String()), &b); err != nil || b != currentBuild() {
		t.Errorf("%v: %s", err, s.out.String())
	}
	b = buildInfo{Version: "1.2.3", Commit: "0123456789abcdef", Modified: true, Go: "go1", OS: "linux", Arch: "arm64"}
	if got, want := b.String(), "unkai 1.2.3, commit 0123456789ab with changes, go1 linux/arm64"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestCompletion(t *testing.T) {
	for shell, want := range map[string]string{"bash": "__start_unkai", "zsh": "#compdef unkai", "fish": "complete -c unkai"} {
		s := newTestApp()
		if code := s.run("completion", shell); code != 0 {
			t.Fatal(code, s.err.String())
		}
		checkContains(t, shell, s.out.String(), want)
	}
	// The scripts call __complete.
	s := newTestApp()
	if code := s.run("__complete", "serve", "--sync", ""); code != 0 {
		t.Fatal(code, s.err.String())
	}
	checkContains(t, "completion of --sync", s.out.String(), "always\ninterval\noff\n")
}

// site is an HTTP server that gives one answer.
func site(t *testing.T, code int, body string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/nodes" { // how nodes are called
			http.NotFound(w, r)
			return
		}
		if r.URL.Path != "/v1/status" {
			t.Errorf("asked for %s", r.URL)
		}
		w.WriteHeader(code)
		_, _ = w.Write([]byte(body))
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

const (
	tolerantStatus = `{"ready":true,"state":"serving","survival":{"writes":{"nodes":1},"reads":{"nodes":1},"buckets":64,"restart_safe":true,
"managers":{"nodes":["a","b","c"],"alive":3,"spare":1}},"deciding":{"lead":true,"lead_since":1700000000000},
"job":{"id":4,"kind":"attach","nodes":["a"],"state":"running","progress":0.5,"bytes_per_second":2048},
"repair":{"oldest_seconds":1.5,"oldest_bucket":17,"adopted":3,"brought":4,"settled":5}}`
	unverifiedStatus  = `{"ready":true,"state":"serving","repair":{"oldest_seconds":100,"oldest_bucket":17,"unreconciled":6}}`
	nonVerifierStatus = `{"ready":true,"state":"serving","repair":{"oldest_seconds":0,"oldest_bucket":null}}`
	forecastStatus    = `{"ready":true,"state":"serving","auto_replace_seconds":1800,"prospects":[{"node":"ab","do":"replace","seconds":61},{"node":"cd","do":"attach","why":"no room"}]}`
	noQuorumStatus    = `{"ready":true,"state":"serving","survival":{"writes":{"nodes":-1,"without_quorum":5,"buckets":[1,2,3,4,5]},"buckets":64,"unavailable":5}}`
)

func TestStatus(t *testing.T) {
	full := api.Status{
		Ready: true, State: "serving", Version: "1.2.3", Uptime: 61.5, Node: "00000000000000ab", Epoch: 3, Incarnation: 2, Buckets: 1024,
		Quorum:    &api.Quorum{N: 1, R: 1, W: 1},
		Addresses: api.Addresses{Listen: "127.0.0.1:4", Peer: "127.0.0.1:5"}, Zone: "rack9",
		AutoReplaceSeconds: new(float64),
		Store:              &api.StoreStatus{Kind: "disk", Sync: "always", Items: 10, Bytes: 1536, Used: 5 << 20, Limit: 10 << 30, Full: true, Corrupt: 2},
		Clients:            &api.ClientsStatus{Connections: 4, MaxConnections: 9, Counts: map[string]int64{"cmd_get": 4, "get_hits": 3, "get_misses": 1}},
	}
	body, err := json.Marshal(full)
	if err != nil {
		t.Fatal(err)
	}
	closed := httptest.NewServer(nil)
	closed.Close()
	for _, test := range []struct {
		name, http string
		code       int
		out, err   []string
	}{
		{"serving", site(t, 200, string(body)), 0, []string{
			"serving, up 1m2s", "00000000000000ab, unkai 1.2.3", "127.0.0.1:4", "127.0.0.1:5", "rack9", "epoch 3, incarnation 2", "disk, sync always",
			"auto-replace off", "10, 1.5 KiB of keys", "5.0 MiB of 10.0 GiB", "rejects writes that need more space", "corrupt records were detected 2 times", "4 of 9", "75.0 % hits",
		}, nil},
		{"starting", site(t, 200, `{"ready":false,"state":"starting","version":"1"}`), 1, []string{"starting"}, []string{"is not serving: starting"}},
		{"stray", site(t, 200, `{"ready":true,"state":"serving","version":"1","problem":"of another cluster"}`), 0, []string{"PROBLEM", "of another cluster"}, nil},
		{"survives", site(t, 200, tolerantStatus), 0, []string{"tolerates 1 node failure with all buckets", "safe, one node at a time", "3 of 3 reachable; 1 more can fail", "since 2023-11-14T22:13:20Z", "job 4", "2.0 KiB/s",
			"within the last 2s", "3 records received, 4 sent, 5 keys"}, nil},
		{"unverified", site(t, 200, unverifiedStatus), 0, []string{"NOT VERIFIED: bucket 17", "for 1m40s; 6 keys differed"}, nil},
		{"compares nothing", site(t, 200, nonVerifierStatus), 0, []string{"other nodes verify this node's buckets"}, nil},
		{"no quorum", site(t, 200, noQuorumStatus), 4, []string{"NO QUORUM", "5 of 64 buckets cannot be written", "(1 2 3 4 5)", "not safe"}, []string{"5 of 64 buckets are unavailable"}},
		{"foresees", site(t, 200, forecastStatus), 0, []string{"after 30m0s", "node ab will be replaced automatically in 1m1s", "node cd cannot be attached automatically: no room"}, nil},
		{"error", site(t, 500, "oops"), 1, nil, []string{"500"}},
		{"somebody else", site(t, 200, "<html>"), 1, nil, []string{"is not from an Unkai node"}},
		{"somebody else's JSON", site(t, 200, `{"ok":true}`), 1, nil, []string{"is not from an Unkai node"}},
		{"nobody", strings.TrimPrefix(closed.URL, "http://"), 1, nil, []string{"no node is listening at ", "start one with 'unkai serve --http 127.0.0.1:"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestApp()
			s.env = map[string]string{"UNKAI_HTTP": test.http}
			if code := s.run("status", "--verbose"); code != test.code {
				t.Errorf("exit code %d, want %d", code, test.code)
			}
			checkContains(t, "stdout", s.out.String(), test.out...)
			checkContains(t, "stderr", s.err.String(), test.err...)
		})
	}
	s := newTestApp()
	if code := s.run("status", "--json", "--http", site(t, 200, string(body))); code != 0 || s.out.String() != string(body) {
		t.Errorf("--json: %d %s %s", code, s.out.String(), s.err.String())
	}
}

func TestBytes(t *testing.T) {
	for n, want := range map[int64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1 << 20: "1.0 MiB", 5 << 29: "2.5 GiB", 1<<63 - 1: "8.0 EiB"} {
		if got := Bytes(n); got != want {
			t.Errorf("%d: %s, want %s", n, got, want)
		}
	}
}

func TestServeStops(t *testing.T) {
	for _, sig := range []os.Signal{syscall.SIGTERM, syscall.SIGINT} {
		s, p := newTestApp(), new(fakeServer)
		s.useServer(p, func() { s.signals <- sig })
		if code := s.run("serve", "--log-format", "json"); code != 0 || p.stopped > 1 {
			t.Errorf("%v: exit code %d, stopped %d times\n%s", sig, code, p.stopped, s.err.String())
		}
		checkContains(t, "the log", s.err.String(), "stopped cleanly")
	}
}

func TestSignalAbortsStartup(t *testing.T) {
	s := newTestApp()
	s.start = func(ctx context.Context, _ node.Config) (server, error) {
		s.signals <- syscall.SIGTERM
		<-ctx.Done()
		return nil, fmt.Errorf("open the store: %w", ctx.Err())
	}
	if code := s.run("serve"); code != 0 {
		t.Errorf("exit code %d\n%s", code, s.err.String())
	}
	// A node that starts despite the signal is stopped.
	s, p := newTestApp(), &fakeServer{done: make(chan struct{})}
	s.start = func(ctx context.Context, _ node.Config) (server, error) {
		s.signals <- syscall.SIGTERM
		<-ctx.Done()
		return p, nil
	}
	if code := s.run("serve"); code != 0 || p.stopped != 1 {
		t.Errorf("exit code %d, stopped %d times\n%s", code, p.stopped, s.err.String())
	}
	// A second signal does not wait for a hung startup.
	s = newTestApp()
	forever := make(chan struct{})
	defer close(forever)
	s.start = func(context.Context, node.Config) (server, error) {
		s.signals <- syscall.SIGINT
		s.signals <- syscall.SIGINT
		<-forever
		return nil, errors.New("too late")
	}
	if code := s.run("serve"); code != 130 {
		t.Errorf("exit code %d\n%s", code, s.err.String())
	}
}

// serve notifies systemd when it is ready and when it stops.
func TestServeNotifiesSystemd(t *testing.T) {
	at := filepath.Join(t.TempDir(), "notify")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: at, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	t.Setenv("NOTIFY_SOCKET", at)
	s := newTestApp()
	s.useServer(new(fakeServer), nil)
	states := make(chan string, 2)
	go func() {
		defer close(states)
		for range 2 {
			b := make([]byte, 64)
			n, err := c.Read(b)
			if err != nil {
				return
			}
			if states <- string(b[:n]); len(states) == 1 {
				s.signals <- syscall.SIGTERM
			}
		}
	}()
	if code := s.run("serve"); code != 0 {
		t.Errorf("exit code %d\n%s", code, s.err.String())
	}
	if first, second := <-states, <-states; first != "READY=1" || second != "STOPPING=1" {
		t.Errorf("got %q and %q, want READY=1 and STOPPING=1", first, second)
	}
}

func TestSecondSignal(t *testing.T) {
	s := newTestApp()
	forever := make(chan struct{})
	defer close(forever)
	p := &fakeServer{stop: func(context.Context) error {
		s.signals <- syscall.SIGTERM
		<-forever
		return nil
	}}
	s.useServer(p, func() { s.signals <- syscall.SIGINT })
	if code := s.run("serve"); code != 143 {
		t.Errorf("exit code %d\n%s", code, s.err.String())
	}
	checkContains(t, "stderr", s.err.String(), "second signal")
}

// The exit code tells a supervisor not to restart a removed node.
func TestServeExitCodeAfterRemoval(t *testing.T) {
	drained := fmt.Errorf("node 7: %w: %w", node.ErrDrained, topology.ErrRemoved)
	removed := fmt.Errorf("node 7: %w", topology.ErrRemoved)
	ends := func(err error) func(*testApp) {
		return func(s *testApp) {
			p := &fakeServer{err: err}
			s.useServer(p, func() { close(p.done) })
		}
	}
	for _, test := range []struct {
		name  string
		setUp func(*testApp)
		code  int
		want  string
	}{
		{"drained", ends(drained), exitOK, "its data directory can be deleted"},
		{"drained while stopping", func(s *testApp) {
			p := new(fakeServer)
			p.stop = func(context.Context) error { p.err = drained; return nil }
			s.useServer(p, func() { s.signals <- syscall.SIGTERM })
		}, exitOK, "stopped"},
		{"removed", ends(removed), exitRemoved, "removed from the cluster"},
		{"removed before the start", func(s *testApp) {
			s.start = func(context.Context, node.Config) (server, error) { return nil, removed }
		}, exitRemoved, "removed from the cluster"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestApp()
			test.setUp(s)
			if code := s.run("serve"); code != test.code {
				t.Errorf("exit code %d", code)
			}
			checkContains(t, "stderr", s.err.String(), test.want)
		})
	}
}

func TestServeFails(t *testing.T) {
	broken := errors.New("store is broken: sync: input/output error")
	for _, test := range []struct {
		name  string
		setUp func(*testApp)
		want  string
	}{
		{"at the start", func(s *testApp) {
			s.start = func(context.Context, node.Config) (server, error) {
				return nil, errors.New("/data is in use by another process")
			}
		}, "unkai serve: /data is in use by another process\n"},
		{"later", func(s *testApp) {
			p := &fakeServer{err: broken}
			s.useServer(p, func() { close(p.done) })
		}, "unkai serve: the node stopped unexpectedly: store is broken: sync: input/output error\n"},
		{"later, without a reason", func(s *testApp) {
			p := new(fakeServer)
			s.useServer(p, func() { close(p.done) })
		}, "unkai serve: the node stopped unexpectedly\n"},
		{"while stopping", func(s *testApp) {
			p := &fakeServer{stop: func(context.Context) error { return broken }}
			s.useServer(p, func() { s.signals <- syscall.SIGTERM })
		}, "unkai serve: stop the node: store is broken"},
		{"during an orderly stop", func(s *testApp) {
			p := new(fakeServer)
			p.stop = func(context.Context) error { p.err = broken; return nil }
			s.useServer(p, func() { s.signals <- syscall.SIGTERM })
		}, "unkai serve: stop the node: store is broken"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestApp()
			test.setUp(s)
			if code := s.run("serve"); code != exitFailed {
				t.Errorf("exit code %d", code)
			}
			checkContains(t, "stderr", s.err.String(), test.want)
			if strings.Contains(s.err.String(), "--help") {
				t.Errorf("a runtime failure suggests --help:\n%s", s.err.String())
			}
		})
	}
}

// The flags of serve reach the node.
func TestServeConfig(t *testing.T) {
	s, p := newTestApp(), new(fakeServer)
	s.useServer(p, func() { s.signals <- syscall.SIGTERM })
	s.env = map[string]string{"UNKAI_REQUEST_TIMEOUT": "5s", "UNKAI_BUCKETS": "2048"}
	file := writeTempFile(t, "idle-timeout = '1m'\nmax-connections = 77\nw = 3\n")
	code := s.run("serve", "--config", file, "--data", "d", "--listen", "127.0.0.1:1", "--peer", "127.0.0.1:2", "--http", "off",
		"--store", "memory", "--sync", "off", "--n", "4", "--r", "3", "--cache", "64MiB", "--memory", "2g", "--max-value", "4MiB", "--log-level", "error")
	if code != 0 || s.err.String() != "" {
		t.Fatalf("exit code %d\n%s", code, s.err.String())
	}
	c := p.cfg
	if c.Log == nil || c.Now == nil || c.Version != version {
		t.Errorf("%+v", c)
	}
	got := fmt.Sprintln(c.DataDir, c.Listen, c.Peer, c.HTTP, c.Join, c.Store, c.Sync, c.N, c.R, c.W, c.Buckets, c.CacheBytes, c.MemoryBytes, c.MaxValue, c.MaxConns, c.IdleTimeout, c.RequestTimeout)
	want := fmt.Sprintln("d", "127.0.0.1:1", "127.0.0.1:2", "", []string(nil), "memory", "off", 4, 3, 3, 2048, 64<<20, 2<<30, 4<<20, 77, "1m0s", "5s")
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// serve does not override GOMEMLIMIT.
func TestServeLimitsMemory(t *testing.T) {
	const own = 5 << 30
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(own))
	for _, c := range []struct {
		env  map[string]string
		want int64
	}{{map[string]string{"GOMEMLIMIT": "5GiB"}, own}, {nil, 64<<18 + baseHeapLimit}} {
		s, p := newTestApp(), new(fakeServer)
		s.useServer(p, func() { s.signals <- syscall.SIGTERM })
		s.env = c.env
		if code := s.run("serve", "--cache", "64MiB"); code != 0 {
			t.Fatalf("exit code %d\n%s", code, s.err.String())
		}
		if got := debug.SetMemoryLimit(-1); got != c.want {
			t.Errorf("%v: the limit is %d, want %d", c.env, got, c.want)
		}
	}
}

func TestServeStartupMessages(t *testing.T) {
	const try = `printf 'set k 0 0 5\r\nhello\r\nget k\r\nquit\r\n' | curl -s telnet://127.0.0.1:4711`
	for _, test := range []struct {
		name      string
		terminal  bool
		args      []string
		want, not []string
	}{
		{"quiet", false, nil, []string{`"level":"INFO"`, "starting"}, []string{"WARN", "authentication"}},
		{"on a terminal", true, []string{"--listen", "127.0.0.1:4711"}, []string{"level=INFO", try, "unkai status --http 127.0.0.1:11080"}, []string{"WARN"}},
		{"on a terminal, without a side door", true, []string{"--http", "off"}, []string{"level=INFO"}, []string{"unkai status"}},
		{"on every address", true, []string{"--listen", "0.0.0.0:4711"}, []string{"authentication is off", "write all keys", "0.0.0.0:4711", try}, nil},
		{"on every address, side door", true, []string{"--http", "0.0.0.0:11080"}, []string{"authentication is off", "profiles", "unkai status --http 127.0.0.1:11080"}, []string{"write all keys"}},
		{"on localhost", true, []string{"--listen", "localhost:4711", "--http", "[::1]:5"}, nil, []string{"authentication"}},
		{"memory", false, []string{"--store", "memory", "--sync", "off"}, []string{"WARN", "loses all its data"}, []string{"power failure"}},
		{"interval", false, []string{"--sync", "interval"}, []string{"WARN", "the last second"}, nil},
		{"sync off", false, []string{"--sync", "off"}, []string{"WARN", "minutes of writes"}, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, p := newTestApp(), new(fakeServer)
			s.terminal = test.terminal
			// Send the signal only after serve has printed how to connect.
			p.done = make(chan struct{})
			s.start = func(_ context.Context, cfg node.Config) (server, error) {
				p.cfg = cfg
				return hookedServer{p, func() { s.signals <- syscall.SIGTERM }}, nil
			}
			if code := s.run(append([]string{"serve"}, test.args...)...); code != 0 {
				t.Fatalf("exit code %d\n%s", code, s.err.String())
			}
			output := s.err.String()
			checkContains(t, "the log", output, test.want...)
			for _, not := range test.not {
				if strings.Contains(output, not) {
					t.Errorf("the log contains %q:\n%s", not, output)
				}
			}
			if s.out.String() != "" {
				t.Errorf("stdout: %s", s.out.String())
			}
			if test.terminal {
				return
			}
			for line := range strings.Lines(output) {
				if !json.Valid([]byte(line)) {
					t.Errorf("not JSON: %s", line)
				}
			}
		})
	}
}

// hookedServer is a fakeServer that calls onWait when serve starts to wait for it.
type hookedServer struct {
	*fakeServer
	onWait func()
}

func (g hookedServer) Done() <-chan struct{} {
	g.onWait()
	return g.fakeServer.Done()
}

// serve starts a real node, which answers 'unkai status' and stops cleanly.
func TestServeRunsRealNode(t *testing.T) {
	s := newTestApp()
	statusApp := newTestApp()
	statusCode := -1
	s.start = func(ctx context.Context, cfg node.Config) (server, error) {
		n, err := node.Start(ctx, cfg)
		if err != nil {
			return nil, err
		}
		return hookedNode{n, func() {
			statusCode = statusApp.run("status", "--verbose", "--http", n.HTTPAddr().String())
			s.signals <- syscall.SIGTERM
		}}, nil
	}
	code := s.run("serve", "--data", filepath.Join(t.TempDir(), "data"), "--store", "memory", "--memory", "16MiB",
		"--listen", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--http", "127.0.0.1:0", "--max-connections", "10", "--log-format", "text")
	if code != 0 || statusCode != 0 {
		t.Errorf("exit codes %d and %d\n%s%s", code, statusCode, s.err.String(), statusApp.err.String())
	}
	checkContains(t, "the log", s.err.String(), "starting", "serving", "telnet://127.0.0.1:", "stopped cleanly")
	checkContains(t, "status", statusApp.out.String(), "serving", "memory", "of 16.0 MiB", "0 of 10", "epoch 1")
}

type hookedNode struct {
	*node.Node
	onWait func()
}

func (r hookedNode) Done() <-chan struct{} {
	r.onWait()
	return r.Node.Done()
}
