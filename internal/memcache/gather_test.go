package memcache

import (
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"

	"unkai/internal/socket"
)

// gathering is a connection whose replies are sent with others, and its client.
func gathering(t *testing.T, s *Server) (*conn, net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	nc, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	c := newConn(s, nc)
	t.Cleanup(c.close)
	c.receiver, c.sender = socket.NewReceiver(nc), socket.NewSender(nc)
	c.buf, c.requests = make([]byte, 1), make([]request, 1)
	if c.receiver == nil || c.sender == nil {
		t.Skip("this system does not say what has come")
	}
	return c, client
}

// What a client is sent by itself waits for the reply before it, which is sent with others, and so does
// the end of its replies.
func TestRepliesThatAreGatheredKeepTheirOrder(t *testing.T) {
	s := open(t, nil).Server
	s.open.Add(2)
	defer s.open.Add(-2)
	for what, next := range map[string]func(c *conn){
		"2": func(c *conn) { c.out = append(c.out, "2"...); c.flush(); _ = c.nc.Close() },
		"":  (*conn).part,
	} {
		first, _ := gathering(t, s)
		c, client := gathering(t, s)
		first.sending.Lock()
		first.gatherer.add(first) // and so the others wait
		c.out = append(c.out, "1"...)
		if !c.gather() {
			t.Fatal("it is not gathered")
		}
		done := make(chan struct{})
		go func() { next(c); close(done) }()
		for range 1000 {
			runtime.Gosched() // it would be sent now if it did not wait
		}
		first.gatherer.send()
		if got, err := io.ReadAll(client); err != nil || string(got) != "1"+what {
			t.Errorf("%q, %v, want 1%s", got, err, what)
		}
		_ = client.Close()
		<-done
	}
}

// Who stands still while it sends one reply keeps no other from its client.
func TestWhoSendsNextTakesTheRest(t *testing.T) {
	s := open(t, nil).Server
	stuck, _ := gathering(t, s)
	behind, client := gathering(t, s)
	g := stuck.gatherer
	for _, c := range []*conn{stuck, behind} {
		c.sending.Lock()
		c.gathered = []byte("1")
		g.add(c)
	}
	begun := func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.first != stuck
	}
	raw, err := stuck.nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Write(func(uintptr) bool { // meanwhile nobody else can write to it
		go g.send()
		for !begun() {
			runtime.Gosched()
		}
		g.send()
		if !behind.sending.TryLock() {
			t.Error("the reply waits for that to another client")
			return true
		}
		behind.sending.Unlock()
		return true
	})
	if _, failed := client.Read(make([]byte, 1)); err != nil || failed != nil {
		t.Error(err, failed)
	}
}

// A connection that is leaving is closed right after its last reply, and so sends that itself.
func TestTheLastReplyIsNotGathered(t *testing.T) {
	s := open(t, nil).Server
	s.open.Add(2)
	defer s.open.Add(-2)
	c, _ := gathering(t, s)
	c.out = append(c.out, "1"...)
	if c.interrupt(); c.gather() {
		t.Error("it is gathered")
	}
}

// stalled is a connection whose writes take too long, and whose closing is yet to come.
type stalled struct{ *net.TCPConn }

func (stalled) Write([]byte) (int, error) { return 0, os.ErrDeadlineExceeded }
func (stalled) Close() error              { return nil }

// The client would take it for the rest of that one.
func TestNoReplyFollowsOneThatWasGivenUp(t *testing.T) {
	c, client := gathering(t, open(t, nil).Server)
	nc := c.nc.(*net.TCPConn)
	c.nc = stalled{nc}
	c.sending.Lock()
	c.sendRest([]byte("1"))
	c.out = append(c.out, "2"...)
	c.flush()
	_ = nc.Close()
	if got, err := io.ReadAll(client); err != nil || len(got) > 0 {
		t.Errorf("%q, %v", got, err)
	}
}

// refusing is a connection that panics when it is written to.
type refusing struct{ net.Conn }

func (refusing) Write([]byte) (int, error) { panic("no") }

// A panic in sending leaves nothing locked that the end of the connection waits for.
func TestAPanicInSendingEndsTheConnection(t *testing.T) {
	s := open(t, nil).Server
	c, _ := gathering(t, s)
	nc := c.nc
	c.nc, c.sender, c.out = refusing{nc}, nil, append(c.out, "1"...)
	func() {
		defer c.mend()
		c.flush()
	}()
	if !c.sending.TryLock() {
		t.Error("it is locked")
	}
	c.sending.Unlock()
}

// A client that takes no replies holds nobody up, and has all of them once it takes them.
func TestWhoTakesNoRepliesHoldsNobodyUp(t *testing.T) {
	h := open(t, nil)
	value := strings.Repeat("v", gatheredSize-100)
	slow, quick := h.dial(t), h.dial(t)
	quick.send(fmt.Sprintf("set k 0 0 %d\r\n%s\r\n", len(value), value))
	quick.want("STORED\r\n")
	const asked = 4000 // more than sockets hold
	reply := fmt.Sprintf("VALUE k 0 %d\r\n%s\r\nEND\r\n", len(value), value)
	for range asked {
		slow.send("get k\r\n")
		quick.send("get k\r\n")
		quick.want(reply)
	}
	for range asked {
		slow.want(reply)
	}
}
