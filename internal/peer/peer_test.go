package peer_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

type handlerFunc func(*peer.Request)

func (f handlerFunc) Serve(req *peer.Request) { f(req) }

// echo responds with the request's body.
var echo = handlerFunc(func(req *peer.Request) { req.Respond(req.Body) })

// callChan is a Callback that sends the Call to a channel.
type callChan chan *peer.Call

func (d callChan) CallDone(c *peer.Call) { d <- c }

// callSync makes one call and waits for it to complete.
func callSync(n peer.Network, to kv.NodeID, k peer.Kind, body string, timeout time.Duration) (string, error) {
	d := make(callChan, 1)
	n.Call(to, &peer.Call{Kind: k, Body: []byte(body), Timeout: timeout, Done: d})
	c := <-d
	return string(c.Reply), c.Err
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *logBuffer) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.b.String(), text)
}

func (l *logBuffer) lines() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.b.String(), "\n")
}

func cluster(id uint64) func() uint64 { return func() uint64 { return id } }

// startOnLoopback starts an echoing Transport on a free loopback port.
func startOnLoopback(t testing.TB, self kv.NodeID, configure func(*peer.Config, *peer.Transport)) (*peer.Transport, string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := startTransport(t, peer.Config{Listener: l, Self: self, ClusterID: cluster(7)}, configure)
	p.ExtendTimeouts()
	return p, l.Addr().String()
}

func startTransport(t testing.TB, cfg peer.Config, configure func(*peer.Config, *peer.Transport)) *peer.Transport {
	t.Helper()
	if configure != nil {
		configure(&cfg, nil)
	}
	p, err := peer.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	p.Handle(peer.MsgReplica, echo)
	p.Handle(peer.MsgBucketRPC, echo)
	if configure != nil {
		configure(&cfg, p)
	}
	p.Start()
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

func TestCallsAndResponses(t *testing.T) {
	a, _ := startOnLoopback(t, 1, nil)
	b, addr := startOnLoopback(t, 2, func(_ *peer.Config, p *peer.Transport) {
		if p != nil {
			p.Handle(peer.MsgOperations, handlerFunc(func(req *peer.Request) { req.Reject(fmt.Sprintf("not for %v", req.From)) }))
		}
	})
	id, err := a.Discover(context.Background(), addr)
	if err != nil || id != 2 {
		t.Fatalf("Discover returned %v: %v", id, err)
	}
	// The first call waits for the connection.
	if got, err := callSync(a, 2, peer.MsgReplica, "hello", time.Minute); got != "hello" || err != nil {
		t.Fatalf("%q, %v", got, err)
	}
	if !a.IsAlive(2) || !a.IsAlive(1) || a.IsAlive(3) || b.IsAlive(1) {
		t.Error("IsAlive returned a wrong result")
	}
	var rejected *peer.RemoteError
	if _, err := callSync(a, 2, peer.MsgOperations, "x", time.Minute); !errors.As(err, &rejected) || rejected.Text != "not for 0000000000000001" {
		t.Errorf("got %v, want the handler's rejection", err)
	}
	if _, err := callSync(a, 2, peer.MsgTopology, "x", time.Minute); !errors.As(err, &rejected) || peer.MayHaveExecuted(err) {
		t.Errorf("a request without a handler ended as %v", err)
	}
	for _, size := range []int{0, 1, 60 << 10, peer.LargeBodyLen, peer.LargeBodyLen + 1, 5 << 20} {
		big := strings.Repeat("x", size)
		if got, err := callSync(a, 2, peer.MsgReplica, big, time.Minute); got != big || err != nil {
			t.Errorf("%d bytes: %d came back, %v", size, len(got), err)
		}
	}
	if _, err := callSync(a, 2, peer.MsgReplica, strings.Repeat("x", peer.MaxBodyLen+1), time.Minute); !errors.Is(err, peer.ErrTooLarge) || peer.MayHaveExecuted(err) {
		t.Errorf("a body too large ended as %v", err)
	}
	if _, err := callSync(a, 3, peer.MsgReplica, "x", time.Minute); !errors.Is(err, peer.ErrUnreachable) {
		t.Errorf("a call to an unknown node ended as %v", err)
	}
	s := a.Stats()
	if s.Calls != 9 || s.OutgoingConns != 2 || s.Connects != 2 {
		t.Errorf("counted %+v and %+v", s, b.Stats())
	}
	a.SetAddr(2, "")
	if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); !errors.Is(err, peer.ErrUnreachable) || a.IsAlive(2) {
		t.Errorf("a call to a removed node ended as %v", err)
	}
}

func TestOneWayCallHasNoResponse(t *testing.T) {
	served := make(chan string, 1)
	a, _ := startOnLoopback(t, 1, nil)
	_, addr := startOnLoopback(t, 2, func(_ *peer.Config, p *peer.Transport) {
		if p != nil {
			p.Handle(peer.MsgHold, handlerFunc(func(req *peer.Request) {
				served <- string(req.Body)
				req.Respond([]byte("unwanted"))
			}))
		}
	})
	a.SetAddr(2, addr)
	if _, err := callSync(a, 2, peer.MsgReplica, "connect", time.Minute); err != nil {
		t.Fatal(err)
	}

	done := make(callChan, 1)
	a.Call(2, &peer.Call{Kind: peer.MsgHold, Body: []byte("hello"), Timeout: time.Minute, OneWay: true, Done: done})
	if c := <-done; c.Err != nil || len(c.Reply) != 0 {
		t.Errorf("the call ended with %q, %v", c.Reply, c.Err)
	}
	if got := <-served; got != "hello" {
		t.Errorf("the handler got %q", got)
	}
	// A response to the one-way call would precede the response to this one.
	if got, err := callSync(a, 2, peer.MsgReplica, "next", time.Minute); got != "next" || err != nil {
		t.Errorf("the next call ended with %q, %v", got, err)
	}
	if s := a.Stats(); s.Calls != 3 {
		t.Errorf("counted %d calls, want 3", s.Calls)
	}
}

func TestMaxBodyLen(t *testing.T) {
	a, _ := startOnLoopback(t, 1, nil)
	_, addr := startOnLoopback(t, 2, nil)
	a.SetAddr(2, addr)
	body := strings.Repeat("x", peer.MaxBodyLen)
	got, err := callSync(a, 2, peer.MsgBucketRPC, body, time.Minute)
	for range 4 { // On a very busy machine one side may time out
		if err == nil {
			break
		}
		got, err = callSync(a, 2, peer.MsgBucketRPC, body, time.Minute)
	}
	if got != body || err != nil {
		t.Errorf("%d came back, %v", len(got), err)
	}
}
