package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"

	"unkai/internal/cli/command"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/process/lifecycle"
	"unkai/internal/store/datadir"
	"unkai/internal/test/testenv"
)

// fakeServer is a server whose behavior the test controls.
type fakeServer struct {
	cfg     node.Config
	done    chan struct{}
	err     error
	stop    func(context.Context) error
	stopped int
}

func (p *fakeServer) ClientAddr() net.Addr { return resolveAddr(p.cfg.Listen) }

func (*fakeServer) RedisAddr() net.Addr { return nil }

func (p *fakeServer) HTTPAddr() net.Addr { return resolveAddr(p.cfg.HTTP) }

func (p *fakeServer) Done() <-chan struct{} { return p.done }

func (p *fakeServer) Err() error { return p.err }

func (p *fakeServer) Stop(ctx context.Context) error {
	p.stopped++
	if p.stop == nil {
		return nil
	}
	return p.stop(ctx)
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

// hookedServer is a fakeServer that calls onWait when serve starts to wait for it.
type hookedServer struct {
	*fakeServer
	onWait func()
}

func (g hookedServer) Done() <-chan struct{} {
	g.onWait()
	return g.fakeServer.Done()
}

type hookedNode struct {
	*node.Node
	onWait func()
}

func (r hookedNode) Done() <-chan struct{} {
	r.onWait()
	return r.Node.Done()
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
	s.start = func(ctx context.Context, _ node.Config) (command.Server, error) {
		s.signals <- syscall.SIGTERM
		<-ctx.Done()
		return nil, fmt.Errorf("open the store: %w", ctx.Err())
	}
	if code := s.run("serve"); code != 0 {
		t.Errorf("exit code %d\n%s", code, s.err.String())
	}
	// A node that starts despite the signal is stopped.
	s, p := newTestApp(), &fakeServer{done: make(chan struct{})}
	s.start = func(ctx context.Context, _ node.Config) (command.Server, error) {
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
	s.start = func(context.Context, node.Config) (command.Server, error) {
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
			s.start = func(context.Context, node.Config) (command.Server, error) { return nil, removed }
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
			s.start = func(context.Context, node.Config) (command.Server, error) {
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
		{"during a graceful shutdown", func(s *testApp) {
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
	if c.Log == nil || c.Now == nil || c.Version != lifecycle.Version {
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
		want []int64
	}{
		{map[string]string{"GOMEMLIMIT": "5GiB"}, []int64{own}},
		{nil, []int64{592 << 20, 608 << 20}}, // With and without cgo
	} {
		s, p := newTestApp(), new(fakeServer)
		s.useServer(p, func() { s.signals <- syscall.SIGTERM })
		s.env = c.env
		if code := s.run("serve", "--cache", "64MiB"); code != 0 {
			t.Fatalf("exit code %d\n%s", code, s.err.String())
		}
		if got := debug.SetMemoryLimit(-1); !slices.Contains(c.want, got) {
			t.Errorf("%v: the limit is %d, want one of %d", c.env, got, c.want)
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
		{"on a terminal, without an HTTP port", true, []string{"--http", "off"}, []string{"level=INFO"}, []string{"unkai status"}},
		{"on every address", true, []string{"--listen", "0.0.0.0:4711"}, []string{"authentication is off", "write all keys", "0.0.0.0:4711", try}, nil},
		{"on every address, HTTP port", true, []string{"--http", "0.0.0.0:11080"}, []string{"authentication is off", "profiles", "unkai status --http 127.0.0.1:11080"}, []string{"write all keys"}},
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
			s.start = func(_ context.Context, cfg node.Config) (command.Server, error) {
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

// serve starts a real node, which answers 'unkai status' and stops cleanly.
func TestServeRunsRealNode(t *testing.T) {
	s := newTestApp()
	statusApp := newTestApp()
	statusCode := -1
	s.start = func(ctx context.Context, cfg node.Config) (command.Server, error) {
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

// A node reads these files only at its start.
func TestRestartCheckRunsTheChecksOfAStart(t *testing.T) {
	dir := t.TempDir()
	config, users := filepath.Join(dir, "node.toml"), filepath.Join(dir, "users")
	writeFiles := func(settings string) {
		const admin = "admin:operate:$2a$04$......................pd4Pd4Pd4Pd4Pd4Pd4Pd4Pd4Pd4Pd4e\n"
		settings = fmt.Sprintf("initial-users = %q\n%s\n", users, settings)
		err := errors.Join(os.WriteFile(config, []byte(settings), 0o600), os.WriteFile(users, []byte(admin), 0o600))
		if err != nil {
			t.Error(err)
		}
	}
	writeFiles("")
	s := newTestApp()
	var check func(context.Context) error
	s.start = func(_ context.Context, cfg node.Config) (command.Server, error) {
		check = cfg.CheckStart
		return nil, errors.New("not started")
	}
	s.run("serve", "--config", config, "--data", filepath.Join(dir, "data"), "--max-connections", "10")
	if check == nil {
		t.Fatal(s.err.String())
	}
	for want, change := range map[string]func() error{
		"<nil>":             func() error { return nil },
		"initial-users":     func() error { return os.Remove(users) },
		"node.toml":         func() error { return os.Remove(config) },
		"wieght":            func() error { writeFiles("wieght = 2"); return nil },
		"conflicts with --": func() error { writeFiles(`redis = "127.0.0.1:11211"`); return nil },
	} {
		writeFiles("")
		if err := change(); err != nil {
			t.Fatal(err)
		}
		checkContains(t, "the result", fmt.Sprint(check(t.Context())), want)
	}
}

func TestRestartCheckRejectsSettingsThatCannotServe(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, id := range map[string]uint64{"data": 1, "moved": 1, "other": 3} {
		d, err := datadir.Open(filepath.Join(dir, name), node.StoreDisk, func() (uint64, error) { return id, nil })
		if err != nil {
			t.Fatal(err)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
	useData := func(name string) string { return fmt.Sprintf("data = %q\n", filepath.Join(dir, name)) }
	cert, key := testenv.WriteExpiredCertificate(t)
	write("node.toml", useData("data"))
	s := newTestApp()
	var check func(context.Context) error
	s.start = func(_ context.Context, cfg node.Config) (command.Server, error) {
		check = cfg.CheckStart
		return nil, errors.New("not started")
	}
	s.run("serve", "--config", filepath.Join(dir, "node.toml"), "--max-connections", "10")
	if check == nil {
		t.Fatal(s.err.String())
	}
	for _, c := range []struct{ settings, want string }{
		{useData("moved"), "<nil>"},
		{useData("dtaa"), "does not hold this node's data"},
		{useData("other"), "does not hold this node's data"},
		{useData("data") + fmt.Sprintf("tls-cert = %q\ntls-key = %q\n", cert, key), "expired on"},
	} {
		write("node.toml", c.settings)
		checkContains(t, c.settings, fmt.Sprint(check(t.Context())), c.want)
	}
}

// Cobra never frees a flag that has a completion function, and each restart check declares a command.
func TestDeclaringServeRegistersNoCompletion(t *testing.T) {
	c := findCommand(new(command.App), "serve")
	if _, isRegistered := c.GetFlagCompletionFunc("sync"); isRegistered {
		t.Error("--sync has a completion function")
	}
}

// useServer makes 'unkai serve' start p, and call onStart if it is not nil.
func (s *testApp) useServer(p *fakeServer, onStart func()) {
	p.done = make(chan struct{})
	s.start = func(_ context.Context, cfg node.Config) (command.Server, error) {
		p.cfg = cfg
		if onStart != nil {
			onStart()
		}
		return p, nil
	}
}
