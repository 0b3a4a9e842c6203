package redis

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
	"unkai/internal/telemetry/activity"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/testenv"
	"unkai/internal/test/topologytest"
)

// databaseServer is a Redis port whose requests fail according to their keys. It fails the test if a request reaches
// a database other than 1.
type databaseServer struct {
	faultyStore
	t      *testing.T
	front  *frontend.Server
	ln     net.Listener
	bursts atomic.Int64 // Writes of the key "burst"
	strays atomic.Int64 // Operations outside database 1
}

// writesPerDrain is how often a burst's connection is drained.
const writesPerDrain = 10

func (s *databaseServer) Do(b *kv.Batch) {
	key, isInDatabase := bytes.CutPrefix(b.Ops[len(b.Results)].Key, []byte(rediskey.Prefix(1)))
	if !isInDatabase && s.strays.Add(1) == 1 {
		s.t.Errorf("the key %q has reached database 0", key)
	}
	if string(key) == "burst" && s.bursts.Add(1)%writesPerDrain == 0 {
		s.front.DrainClients(s.ln)
	}
	s.setFault(map[string]storeFault{
		"noquorum": {errors.New("no quorum"), kv.InDoubt},
		"overload": {admission.ErrOverloaded, kv.Failed},
		"full":     {diskFullError{}, kv.Failed},
	}[string(key)])
	s.faultyStore.Do(b)
}

func startDatabaseServer(t *testing.T, idleTimeout time.Duration) *databaseServer {
	s := &databaseServer{t: t}
	s.items = map[string]kv.Item{}
	s.front = frontendtest.New(frontend.Config{
		Handler:         s,
		Stats:           func(string) ([]frontend.Stat, bool) { return nil, true },
		Now:             func() int64 { return time.Now().UnixMilli() },
		Log:             slog.New(slog.DiscardHandler),
		DisableFlushAll: true,
		MaxConns:        100,
		MaxValueLen:     1 << 20,
		IdleTimeout:     idleTimeout,
	})
	top := topologytest.New(topologytest.Shape{ClusterID: 1, Nodes: 1})
	server := redis.New(s.front, redis.Config{
		SlowLog:  new(activity.SlowLog),
		Scripts:  script.NewEngine(),
		Topology: func() *topology.View { return &top.View },
		Timeout:  harness.WaitTimeout,
	})
	var err error
	if s.ln, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.front.Serve(s.ln, server.NewConn) }() // Clients notice a failure
	t.Cleanup(func() {
		if err := s.front.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return s
}

// library is a program that keeps one client of a library in database 1. For each line of its input, it makes the
// calls and prints one line: "ok", or "error" and the error's text. A line is a command, several commands of a
// transaction with "; " between them, or "burst" for 300 writes that ignore errors.
type library struct {
	t   *testing.T
	in  io.Writer
	out *bufio.Reader
}

func startLibrary(t *testing.T, program []string, s *databaseServer) library {
	host, port, _ := net.SplitHostPort(s.ln.Addr().String())
	ctx, cancel := context.WithTimeout(t.Context(), 4*harness.WaitTimeout)
	cmd := exec.CommandContext(ctx, program[0], slices.Concat(program[1:], []string{host, port})...)
	cmd.Stderr = t.Output()
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // It was killed
	})
	return library{t, in, bufio.NewReader(out)}
}

func (l library) call(line string) string {
	l.t.Helper()
	_, writeErr := fmt.Fprintln(l.in, line)
	outcome, err := l.out.ReadString('\n')
	if err := errors.Join(writeErr, err); err != nil {
		l.t.Fatalf("%.40s: %v", line, err)
	}
	return strings.TrimSpace(outcome)
}

// expectRecovery checks that the client can write again. Until then, it may report the close, and one error for each
// command of a failed transaction.
func (l library) expectRecovery(after string) {
	l.t.Helper()
	var outcomes []string
	for range 2 + strings.Count(after, "; ") + 1 {
		if outcomes = append(outcomes, l.call("set after 1")); slices.Contains(outcomes, "ok") {
			return
		}
	}
	l.t.Errorf("after %.40s, writes keep failing: %q", after, outcomes)
}

// Some libraries select their database only on some of the paths on which they reconnect.
func TestLibrariesStayInTheirDatabase(t *testing.T) {
	harness.RequireFullTier(t)
	harness.UseGlobalNodeModules(t)
	withMode := func(program, pkg, file string) func(*testing.T, string) []string {
		return func(t *testing.T, mode string) []string {
			return []string{testenv.RequireProgram(t, program, pkg), "testdata/database/" + file, mode}
		}
	}
	php, node := withMode("php", "php-cli", "client.php"), withMode("node", "nodejs", "client.js")
	for name, newProgram := range map[string]func(*testing.T, string) []string{
		"phpredis": php, "laravel-phpredis": php, "laravel-predis": php,
		"node-redis": node, "ioredis": node, "glide": node,
		"redis-rb":   withMode("ruby", "ruby", "client.rb"),
		"redis-py-4": withMode("/usr/bin/python3", "python3", "client.py"),
		"redis-py": func(t *testing.T, mode string) []string {
			return []string{requireCurrentPython(t), "testdata/database/client.py", mode}
		},
		"go-redis": func(t *testing.T, _ string) []string {
			program := filepath.Join(t.TempDir(), "client")
			harness.MustRunProgram(t, "go", "build", "-C", "testdata/go", "-o", program, "./database")
			return []string{program}
		},
	} {
		t.Run(name, func(t *testing.T) {
			program := newProgram(t, name)
			checkErrors(t, program, strings.Contains(name, "phpredis"))
			checkCloses(t, program)
		})
	}
}

func checkErrors(t *testing.T, program []string, isPHPRedis bool) {
	client := startLibrary(t, program, startDatabaseServer(t, 0 /* idleTimeout */))
	tooLarge := "set a " + strings.Repeat("v", 2<<20)
	for _, test := range []struct{ line, want string }{
		{"set noquorum 1", "in doubt: no quorum"},
		{"get noquorum", "not applied: no quorum"},
		{"set overload 1", "not applied"},
		{"set full 1", "the disk is full"},
		{tooLarge, "--max-value"},
		{"publish channel text", "Unkai lacks pub/sub"},
		{"flushdb", "the flush covers no cache"},
		{"mget a noquorum", "no quorum"},
		{"hscan noquorum 0", "no quorum"},
		{"set a 1; set b 1; set c 1", "not atomic"},
		{"set overload 1; get overload", "not applied"},
		{"set noquorum 1; get noquorum", "no quorum"},
		{"publish channel text; set a 1", "error"},
		{tooLarge + "; get a", "error"},
	} {
		// The manual lists the calls for which phpredis returns false.
		if isPHPRedis && (strings.HasPrefix(test.line, "mget") || strings.HasPrefix(test.line, "hscan")) {
			test.want = "error"
		}
		// The server treats a client that pauses after a failed EXEC as one that waits for results.
		for _, pause := range []time.Duration{0, 250 * time.Millisecond} {
			if got := client.call(test.line); !strings.Contains(got, test.want) {
				t.Errorf("%.40s: got %q, want %q", test.line, got, test.want)
			}
			time.Sleep(pause)
			client.expectRecovery(test.line)
		}
	}
}

func checkCloses(t *testing.T, program []string) {
	for name, idleTimeout := range map[string]time.Duration{"a drain": 0, "the idle timeout": time.Second} {
		s := startDatabaseServer(t, idleTimeout)
		client := startLibrary(t, program, s)
		client.expectRecovery("the start")
		if idleTimeout == 0 {
			client.call("burst")
			if s.bursts.Load() < 5*writesPerDrain {
				t.Errorf("only %d writes of a burst have arrived", s.bursts.Load())
			}
			client.expectRecovery("a burst")
			s.front.DrainClients(s.ln)
		}
		opened := frontendtest.ReadStats(s.front).TotalConnections
		harness.Eventually(t, name+" closes the connection", func() error {
			// It may reconnect at once.
			if s.front.OpenConnections() > 0 && frontendtest.ReadStats(s.front).TotalConnections == opened {
				return harness.ErrNotYet
			}
			return nil
		})
		client.expectRecovery(name)
	}
}
