package peer

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

type handlerFunc func(*Request)

func (f handlerFunc) Serve(req *Request) { f(req) }

// dialRaw connects to a Transport as a hand-written node.
func dialRaw(t *testing.T, addr string, self kv.NodeID) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	handshakeAs(t, c, self)
	return c
}

// handshakeAs runs the dialer's side of the handshake as node self.
func handshakeAs(t *testing.T, c net.Conn, self kv.NodeID) {
	t.Helper()
	h := hello{minVersion: oldestVersion, maxVersion: newestVersion, self: self, bootID: uint64(self)}
	if _, err := c.Write(h.appendTo(nil)); err != nil {
		t.Fatal(err)
	}
	if h, err := readHello(c); err != nil || h.status != helloOK {
		t.Fatalf("%+v, %v", h, err)
	}
}

// Responses queued before Close arrive even if they are read slowly, and the connection is not
// reset while the other side keeps sending requests.
func TestCloseSendsPendingResponses(t *testing.T) {
	const calls, size = 20, 1 << 20
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p, err := Open(Config{Listener: l, Self: 2, ClusterID: func() uint64 { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	p.drainTimeout = time.Minute // Allow for a busy machine
	responded := make(chan struct{}, calls)
	reply := make([]byte, size)
	p.Handle(MsgReplica, handlerFunc(func(req *Request) {
		req.Respond(reply)
		responded <- struct{}{}
	}))
	p.Start()
	c := dialRaw(t, l.Addr().String(), 1)
	for id := range uint64(calls) {
		if _, err := c.Write(appendFrame(nil, &frame{typ: frameRequest, kind: MsgReplica, id: id})); err != nil {
			t.Fatal(err)
		}
		<-responded // The response is queued but mostly unsent
	}
	closed := make(chan error)
	go func() { closed <- p.Close() }()
	<-p.ctx.Done()

	r := frameSource{src: c}
	for got := 0; got < calls; {
		f, err := r.next()
		if err != nil {
			t.Fatalf("after %d responses: %v", got, err)
		}
		if f.typ == frameResponse {
			got++
		}
	}
	if f, err := r.next(); err != nil || f.id != finalID {
		t.Errorf("got %+v and %v, want the final frame", f, err)
	}
	if _, err := r.next(); err == nil {
		t.Error("got an extra frame")
	}
	for range 20 {
		if _, err := c.Write(appendFrame(nil, &frame{typ: frameRequest, kind: MsgReplica})); err != nil {
			t.Fatalf("the connection was reset: %v", err)
		}
	}
	_ = c.Close()
	if err := <-closed; err != nil {
		t.Error(err)
	}
	if n := len(responded); n != 0 {
		t.Errorf("%d requests were served after Close", n)
	}
}

// A node that never reads delays Close by at most one second.
func TestCloseTimesOutOnStalledPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := make(chanListener, 1)
		p, err := Open(Config{Listener: l, Self: 2, ClusterID: func() uint64 { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		p.Start()
		c, serverEnd := net.Pipe()
		l <- serverEnd
		handshakeAs(t, c, 1)
		start := time.Now()
		if err := p.Close(); err != nil || time.Since(start) > time.Second {
			t.Errorf("%v after %v", err, time.Since(start))
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		done := make(chan *Call, 2)
		p.Call(3, &Call{Done: callChan(done)})
		p.SetAddr(3, "127.0.0.1:1")
		p.Call(3, &Call{Done: callChan(done)})
		for range 2 {
			if c := <-done; MayHaveExecuted(c.Err) {
				t.Error(c.Err)
			}
		}
		_ = c.Close()
	})
}

type callChan chan *Call

func (d callChan) CallDone(c *Call) { d <- c }
