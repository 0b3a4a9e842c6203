package frontend

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
)

// echo is a Protocol that treats all waiting input as one request and sends it back.
type echo struct{ c *Conn }

func newEcho(c *Conn) Protocol { return echo{c} }

func (echo) AcquireWorkspace() *Workspace    { return new(Workspace) }
func (echo) ReleaseWorkspace(bool)           {}
func (echo) Close()                          {}
func (echo) RejectRequest() bool             { return false }
func (echo) NewRejecter(error) io.ReadWriter { return new(bytes.Buffer) }

func (e echo) ProcessBatch() Progress {
	in := e.c.Input()
	e.c.Consume(len(in))
	e.c.Out = append(e.c.Out, in...)
	if string(in) == "large" { // As for a reply with a large value
		e.c.Flush()
	}
	return Progress{Requests: 1, Finished: true, NeedsInput: true}
}

func newTestServer() *Server {
	return newServer(Config{Log: slog.New(slog.DiscardHandler), MaxConns: 2})
}

// fakeConn is a connection with fixed input. It enforces its write deadline.
type fakeConn struct {
	net.Conn
	reads         []string // An empty one times out
	out           bytes.Buffer
	afterWrite    func()
	writeDeadline time.Time
}

func (*fakeConn) Close() error                    { return nil }
func (*fakeConn) SetReadDeadline(time.Time) error { return nil }

func (c *fakeConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline = t
	return nil
}

func (c *fakeConn) Read(b []byte) (int, error) {
	if len(c.reads) == 0 {
		return 0, io.EOF
	}
	n := copy(b, c.reads[0])
	if c.reads = c.reads[1:]; n == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return n, nil
}

func (c *fakeConn) Write(b []byte) (int, error) {
	if !time.Now().Before(c.writeDeadline) {
		return 0, os.ErrDeadlineExceeded
	}
	if c.afterWrite != nil {
		defer c.afterWrite()
	}
	return c.out.Write(b)
}

// In a process that was paused past its read deadline, a read times out although input has arrived.
func TestRequestDuringProcessPauseGetsReply(t *testing.T) {
	nc := &fakeConn{reads: []string{"", "a"}}
	c, _ := newTestServer().Admit("", nc)
	c.StartDrain()
	c.Serve(echo{c})
	if got := nc.out.String(); got != "a" {
		t.Errorf("got %q", got)
	}
}

// A client that got its reply before the drain started may already have sent its next request.
func TestRequestAfterEarlierReplyIsServedDuringDrain(t *testing.T) {
	for _, first := range []string{"small", "large"} {
		nc := &fakeConn{reads: []string{first, "b"}}
		c, _ := newTestServer().Admit("", nc)
		nc.afterWrite = c.StartDrain
		c.Serve(echo{c})
		if got := nc.out.String(); got != first+"b" {
			t.Errorf("got %q, want two replies", got)
		}
	}
}

// The deadline of a large reply must not fail a later small one.
func TestWriteDeadlineIsRenewedAfterLargeReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer()
		p := &fakeConn{}
		c := newConn(s, p)
		c.Workspace = new(Workspace)
		for _, n := range []int{10, 100_000, 10, 10, 100_000, 10} {
			c.Out = append(c.Out, make([]byte, n)...)
			if !c.Flush() {
				t.Fatalf("%d bytes were not written", n)
			}
			time.Sleep(61 * time.Second)
		}
		if p.out.Len() != 200_040 {
			t.Errorf("%d bytes", p.out.Len())
		}
	})
}

func TestObservingDoesNotAllocate(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	s, ops, results := new(Server), make([]kv.Op, 10), make([]kv.Result, 10)
	s.cfg.OnDelay = func(*kv.Op, *kv.Result, time.Duration) {}
	if n := testing.AllocsPerRun(10, func() { s.observeBatch(0, ops, results, time.Millisecond) }); n != 0 {
		t.Errorf("got %v allocations per batch", n)
	}
}

// pipeListener is an in-memory listener for use with synctest.
type pipeListener struct {
	in   chan net.Conn
	once sync.Once
}

func (p *pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-p.in; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p *pipeListener) Close() error {
	p.once.Do(func() { close(p.in) })
	return nil
}

func (*pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

func TestIdleConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = time.Minute
		s := newTestServer()
		s.cfg.IdleTimeout = idle
		in := &pipeListener{in: make(chan net.Conn)}
		served := make(chan error, 1)
		go func() { served <- s.Serve(in, newEcho) }()
		nc, serverEnd := net.Pipe()
		in.in <- serverEnd
		roundTrip := func() {
			_, writeErr := nc.Write([]byte("a"))
			if _, err := nc.Read(make([]byte, 1)); err != nil || writeErr != nil {
				t.Fatal(writeErr, err)
			}
		}
		for range 3 { // An occasionally active client stays connected
			time.Sleep(idle / 2)
			roundTrip()
		}
		var slow *Conn
		s.mu.Lock()
		for slow = range s.conns {
		}
		s.mu.Unlock()
		slow.writer.mu.Lock() // A client that is still receiving a reply is not idle
		time.Sleep(3 * idle)
		slow.writer.mu.Unlock()
		roundTrip()
		start := time.Now()
		if got, err := io.ReadAll(nc); err != nil || len(got) > 0 {
			t.Fatalf("got %q, %v", got, err)
		}
		if elapsed := time.Since(start); elapsed < idle || elapsed > 2*idle {
			t.Errorf("closed after %v", elapsed)
		}
		if n := s.total.idleKicks.Load(); n != 1 {
			t.Errorf("got %d idle kicks, want 1", n)
		}
		if err := errors.Join(s.Shutdown(t.Context()), <-served, nc.Close()); err != nil {
			t.Error(err)
		}
	})
}

func TestConnectionContinuesOnNewGoroutine(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, served := newTestServer(), make(chan error)
	s.open.Add(manyConns)
	go func() { served <- s.Serve(ln, newEcho) }()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for i := range byte(2 * rareReads) {
		reply := make([]byte, 1)
		if _, err = client.Write([]byte{i}); err == nil {
			_, err = client.Read(reply)
		}
		if err != nil || reply[0] != i {
			t.Fatalf("request %d: got %v and %v", i, reply, err)
		}
	}
	if err := errors.Join(client.Close(), s.Shutdown(t.Context()), <-served); err != nil || s.open.Load() != manyConns {
		t.Errorf("%d connections are open: %v", s.open.Load()-manyConns, err)
	}
}

func TestOnlyTrickleOfInputIsStalled(t *testing.T) {
	for bytesPerSecond, want := range map[int64]bool{100: true, 10_000: false} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer()
			c := newConn(s, &fakeConn{})
			c.admission.Memory.Add(1)
			wasStalled := false
			for tenths := range int64(50) {
				c.beginInputWait(s, bytesPerSecond*tenths/10)
				time.Sleep(time.Second / 10)
				wasStalled = wasStalled || c.isStalled(s.Uptime())
				c.endInputWait(s)
			}
			if wasStalled != want {
				t.Errorf("at %d bytes per second, stalled is %v", bytesPerSecond, wasStalled)
			}
		})
	}
}

// newServer is New with defaults for the required settings that these tests use.
func newServer(cfg Config) *Server {
	if cfg.Memory == nil {
		cfg.Memory = account.New(0)
	}
	cfg.TTLLead = func() int64 { return 0 }
	cfg.Audit = func(api.Event) {}
	cfg.Namespaces = func() *topology.NamespaceTable { return new(topology.NamespaceTable) }
	return New(cfg)
}
