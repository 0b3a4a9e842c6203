package frontend

import (
	"io"
	"net"
	"os"
	"runtime"
	"testing"

	"unkai/internal/base/socket"
	"unkai/internal/test/testenv"
)

// newQueueingConn returns a connection that can use the reply queue, and its client end.
func newQueueingConn(t *testing.T, s *Server) (*Conn, net.Conn) {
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
	c.reader.receiver, c.writer.sender = socket.NewReceiver(nc), socket.NewSender(nc)
	c.in.buf, c.Workspace, c.exec.last.Requests = make([]byte, 1), new(Workspace), 1
	if c.reader.receiver == nil || c.writer.sender == nil {
		testenv.SkipOrFailInCI(t, "this platform does not support TCP_INQ")
	}
	return c, client
}

// A direct write and a half-close must both wait for an earlier queued reply.
func TestQueuedRepliesKeepTheirOrder(t *testing.T) {
	s := newTestServer()
	s.open.Add(2)
	defer s.open.Add(-2)
	for suffix, next := range map[string]func(c *Conn){
		"2": func(c *Conn) { c.Out = append(c.Out, "2"...); c.Flush(); _ = c.nc.Close() },
		"":  (*Conn).halfClose,
	} {
		first, _ := newQueueingConn(t, s)
		c, client := newQueueingConn(t, s)
		first.writer.mu.Lock()
		first.writer.queue.enqueue(&first.writer) // Later replies now wait for this caller to send
		c.Out = append(c.Out, "1"...)
		if !c.tryQueueReply() {
			t.Fatal("the reply was not queued")
		}
		done := make(chan struct{})
		go func() { next(c); close(done) }()
		for range 1000 {
			runtime.Gosched() // Give the goroutine a chance to write too early
		}
		first.writer.queue.sendQueued()
		if got, err := io.ReadAll(client); err != nil || string(got) != "1"+suffix {
			t.Errorf("%q, %v, want 1%s", got, err, suffix)
		}
		_ = client.Close()
		<-done
	}
}

func TestStalledSenderDoesNotBlockQueue(t *testing.T) {
	s := newTestServer()
	stuck, _ := newQueueingConn(t, s)
	second, client := newQueueingConn(t, s)
	queue := stuck.writer.queue
	for _, c := range []*Conn{stuck, second} {
		c.writer.mu.Lock()
		c.writer.queuedReply = []byte("1")
		queue.enqueue(&c.writer)
	}
	started := func() bool {
		queue.mu.Lock()
		defer queue.mu.Unlock()
		return queue.head != &stuck.writer
	}
	raw, err := stuck.nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Write(func(uintptr) bool { // Blocks other writes to this socket
		go queue.sendQueued()
		for !started() {
			runtime.Gosched()
		}
		queue.sendQueued()
		if !second.writer.mu.TryLock() {
			t.Error("the reply is blocked by the reply to another client")
			return true
		}
		second.writer.mu.Unlock()
		return true
	})
	if _, readErr := client.Read(make([]byte, 1)); err != nil || readErr != nil {
		t.Error(err, readErr)
	}
}

// A draining connection closes right after its last reply, so it must write that reply itself.
func TestDrainingConnectionDoesNotQueueReply(t *testing.T) {
	s := newTestServer()
	s.open.Add(2)
	defer s.open.Add(-2)
	c, _ := newQueueingConn(t, s)
	c.Out = append(c.Out, "1"...)
	if c.StartDrain(); c.tryQueueReply() {
		t.Error("the reply was queued")
	}
}

// timeoutConn is a connection whose writes time out and whose Close has no effect yet.
type timeoutConn struct{ *net.TCPConn }

func (timeoutConn) Write([]byte) (int, error) { return 0, os.ErrDeadlineExceeded }
func (timeoutConn) Close() error              { return nil }

// The client would read a later reply as the rest of the abandoned one.
func TestNoReplyFollowsPartialWrite(t *testing.T) {
	c, client := newQueueingConn(t, newTestServer())
	nc := c.nc.(*net.TCPConn)
	c.nc = timeoutConn{nc}
	c.writer.mu.Lock()
	c.writer.writeAndUnlock([]byte("1"))
	c.Out = append(c.Out, "2"...)
	c.Flush()
	_ = nc.Close()
	if got, err := io.ReadAll(client); err != nil || len(got) > 0 {
		t.Errorf("%q, %v", got, err)
	}
}

// panicConn is a connection that panics on Write.
type panicConn struct{ net.Conn }

func (panicConn) Write([]byte) (int, error) { panic("no") }

// Closing the connection needs the write lock.
func TestPanicInWriteReleasesLock(t *testing.T) {
	s := newTestServer()
	c, _ := newQueueingConn(t, s)
	nc := c.nc
	c.nc, c.writer.sender, c.Out = panicConn{nc}, nil, append(c.Out, "1"...)
	func() {
		defer c.recoverPanic()
		c.Flush()
	}()
	if !c.writer.mu.TryLock() {
		t.Error("the write lock is still locked")
	}
	c.writer.mu.Unlock()
}
