package verify_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/verify"
)

// testTimeout is long because CI machines are slow. Only a failing test reaches it.
const testTimeout = time.Minute

func startNode(t *testing.T) string {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.MemoryBytes = t.TempDir(), node.StoreMemory, 64<<20
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", ""
	cfg.RequestTimeout, cfg.Log = testTimeout, slog.New(slog.DiscardHandler)
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(t.Context()); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
	return n.ClientAddr().String()
}

// runUntil runs the verifier for at least a second, until isDone returns true.
func runUntil(t *testing.T, endpoint string, isDone func(verify.Counts) bool) verify.Report {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	r, err := verify.Run(ctx, verify.Config{
		Endpoints: []string{endpoint}, Duration: testTimeout, Clients: 8, Prefix: "v-", Seed: 1, Timeout: testTimeout,
		OnProgress: func(c verify.Counts) {
			if isDone(c) {
				stop()
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestANodeIsLinearizable(t *testing.T) {
	r := runUntil(t, startNode(t), func(c verify.Counts) bool { return c.Completed >= 100 })
	if !r.Result.Linearizable || r.Completed < 100 || r.NotApplied+r.InDoubt > 0 {
		t.Errorf("%+v: %v", r.Counts, r.LastErr)
	}
}

func TestEmptyRunNamesItsCause(t *testing.T) {
	cfg := verify.Config{Endpoints: []string{startNode(t)}, Duration: testTimeout, Clients: 1, Prefix: "v-", Timeout: testTimeout}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, runErr := verify.Run(ctx, cfg)
	_, locksErr := verify.RunLocks(ctx, cfg)
	for _, err := range []error{runErr, locksErr} {
		if err == nil || !strings.Contains(err.Error(), "before the run ended") {
			t.Errorf("got error %v, want one that says that the run has ended", err)
		}
	}
}

func TestLocksProtectUpdates(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	r, err := verify.RunLocks(ctx, verify.Config{
		Endpoints: []string{startNode(t)},
		Duration:  testTimeout,
		Clients:   4,
		Timeout:   testTimeout,
		OnProgress: func(c verify.Counts) {
			if c.Completed >= 100 {
				stop()
			}
		},
	})
	if err := errors.Join(err, r.Violation, r.CleanupErr); err != nil || r.NotApplied+r.InDoubt > 0 {
		t.Errorf("%+v: %v", r.Counts, err)
	}
}

func TestRunFailsEarlyWithoutAListener(t *testing.T) {
	_, err := verify.Run(t.Context(), verify.Config{Endpoints: []string{testenv.RefusingAddr(t)}, Duration: time.Hour, Clients: 1, Timeout: time.Second})
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%v", err)
	}
}

// A script may start the nodes and the verifier at the same time.
func TestRunWaitsForEndpointToStart(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	attempts := 0
	dial := func(_ context.Context, addr string) (net.Conn, error) {
		if attempts++; attempts != 3 {
			return nil, syscall.ECONNREFUSED
		}
		cancel() // Run has connected
		return net.Dial("tcp", addr)
	}
	_, err = verify.Run(ctx, verify.Config{Endpoints: []string{l.Addr().String()}, Duration: testTimeout, Clients: 1, Timeout: testTimeout, Client: netclient.Config{Dial: dial}})
	if attempts < 3 {
		t.Errorf("Run gave up after %d attempts: %v", attempts, err)
	}
}

func TestRunDetectsStaleRead(t *testing.T) {
	testenv.SkipIfShort(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &staleProxy{upstream: startNode(t), firstReplies: map[string]string{}}
	var conns sync.WaitGroup
	conns.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			conns.Go(func() { p.proxyConn(c) })
		}
	})
	r := runUntil(t, l.Addr().String(), func(verify.Counts) bool { return p.staleReads.Load() >= 3 })
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	conns.Wait()
	if r.Result.Linearizable || r.Result.TimedOut {
		t.Errorf("%d operations with %d stale reads were called linearizable", r.Completed, p.staleReads.Load())
	}
	var page strings.Builder
	if err := r.Result.WriteHTML(&page); err != nil || !strings.Contains(page.String(), "<html") {
		t.Errorf("the page: %d bytes, %v", page.Len(), err)
	}
}

// staleProxy occasionally responds to a read with the first response that it saw for the key.
type staleProxy struct {
	upstream     string
	mu           sync.Mutex
	firstReplies map[string]string
	n            int
	staleReads   atomic.Int64
}

func (p *staleProxy) proxyConn(c net.Conn) {
	defer func() { _ = c.Close() }()
	upstream, err := net.Dial("tcp", p.upstream)
	if err != nil {
		return
	}
	defer func() { _ = upstream.Close() }()
	clientReader, upstreamReader := bufio.NewReader(c), bufio.NewReader(upstream)
	for {
		line, err := clientReader.ReadString('\n')
		if err != nil {
			return
		}
		request := line
		if strings.HasPrefix(line, "ms ") {
			body, err := clientReader.ReadString('\n')
			if err != nil {
				return
			}
			request += body
		}
		if _, err := io.WriteString(upstream, request); err != nil {
			return
		}
		reply, err := upstreamReader.ReadString('\n')
		if err == nil && strings.HasPrefix(reply, "VA ") {
			var body string
			body, err = upstreamReader.ReadString('\n')
			reply += body
		}
		for err == nil && line == "stats\r\n" && !strings.HasSuffix(reply, "END\r\n") {
			var stat string
			stat, err = upstreamReader.ReadString('\n')
			reply += stat
		}
		if err != nil {
			return
		}
		if strings.HasPrefix(line, "mg ") && strings.Contains(line, " v") && strings.HasPrefix(reply, "VA ") {
			reply = p.maybeReplaceReply(line, reply)
		}
		if _, err := io.WriteString(c, reply); err != nil {
			return
		}
	}
}

func (p *staleProxy) maybeReplaceReply(line, reply string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.n++
	old, ok := p.firstReplies[line]
	if !ok {
		p.firstReplies[line] = reply
	}
	if ok && p.n%100 == 0 && old != reply {
		p.staleReads.Add(1)
		return old
	}
	return reply
}
