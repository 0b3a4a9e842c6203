package memcache

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// scriptedConn is a connection that delivers fixed chunks of input and records the output.
type scriptedConn struct {
	in     [][]byte
	out    bytes.Buffer
	writes int
	// polling is set by a short deadline. Such a read times out, so that chunks stay separate.
	polling bool
}

func (p *scriptedConn) Read(b []byte) (int, error) {
	if p.polling {
		return 0, os.ErrDeadlineExceeded
	}
	for len(p.in) > 0 && len(p.in[0]) == 0 {
		p.in = p.in[1:]
	}
	if len(p.in) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.in[0])
	p.in[0] = p.in[0][n:]
	return n, nil
}

func (p *scriptedConn) Write(b []byte) (int, error) {
	p.writes++
	return p.out.Write(b)
}

func (p *scriptedConn) Close() error                     { return nil }
func (p *scriptedConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (p *scriptedConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (p *scriptedConn) SetDeadline(time.Time) error      { return nil }
func (p *scriptedConn) SetWriteDeadline(time.Time) error { return nil }

func (p *scriptedConn) SetReadDeadline(at time.Time) error {
	p.polling = !at.IsZero() && time.Until(at) <= gatherWait
	return nil
}

// serveInput sends the chunks to a new server and returns its output.
func serveInput(t *testing.T, in ...[]byte) string {
	s := frontendtest.New(frontend.Config{
		Handler: &mapHandler{items: map[string]kv.Item{}}, Now: func() int64 { return testNow }, Log: slog.New(slog.DiscardHandler),
		Version: "test", MaxConns: 1, MaxValueLen: 1 << 16,
		Flush: func(context.Context, bulkdelete.FlushRequest) error { return nil },
		Stats: func(string) ([]frontend.Stat, bool) { return nil, false },
	})
	p := &scriptedConn{in: in}
	c := newConn(s, p)
	text := fmt.Sprintf("%q", in)
	watchdog := time.AfterFunc(10*time.Second, func() { panic("timed out serving " + text) })
	c.serve()
	watchdog.Stop()
	if n := frontendtest.ReadStats(s).Panics; n != 0 {
		t.Fatal("the connection panicked")
	}
	if left := frontendtest.ReadStats(s).BufferBytes; left != 0 {
		t.Fatalf("%d bytes of the budget were not released", left)
	}
	return p.out.String()
}

// checkSplits checks that the replies do not depend on how the input is split across reads.
func checkSplits(t *testing.T, in []byte, at uint) (unsplit string) {
	unsplit = serveInput(t, bytes.Clone(in))
	cutAt := int(at % uint(len(in)+1))
	if got := serveInput(t, bytes.Clone(in[:cutAt]), bytes.Clone(in[cutAt:])); got != unsplit {
		t.Fatalf("split at %d:\n%q\nunsplit:\n%q", cutAt, got, unsplit)
	}
	if len(in) > 200 {
		return unsplit
	}
	var single [][]byte
	for i := range in {
		single = append(single, []byte{in[i]})
	}
	if got := serveInput(t, single...); got != unsplit {
		t.Fatalf("byte by byte:\n%q\nunsplit:\n%q", got, unsplit)
	}
	return unsplit
}

// checkTextSplits is checkSplits for the text protocols.
func checkTextSplits(t *testing.T, in []byte, at uint) {
	if bytes.Contains(in, []byte("stats")) || len(in) > 0 && in[0] == requestMagic {
		return // Stats depend on the number of reads, and FuzzBinary covers the binary protocol
	}
	if unsplit := checkSplits(t, in, at); unsplit != "" && unsplit[len(unsplit)-1] != '\n' {
		t.Fatalf("the reply ends in the middle of a line: %q", unsplit)
	}
}

func FuzzText(f *testing.F) {
	for _, s := range []string{
		"set k 1 0 5\r\nhello\r\nget k\r\ngets k a b\r\n", "set k 0 0 2\r\nabcdef\r\n", "cas k 0 0 1 7 noreply\r\nx\r\ndelete k 0\r\n",
		"gat 10 k\r\ntouch k -1\r\nincr k 1\r\ndecr k 99999999999999999999\r\n", "append k 0 0 0\r\n\r\nprepend k 0 0 1\r\nz\r\n",
		"flush_all 10 noreply\r\nverbosity 1\r\nversion\r\nquit\r\nget k\r\n", "set k 0 0 99999999\r\nx", "get  k \r\n\r\n  \r\n", "\x80\x01\x00",
		"set k 0 0 70000\r\n", "add a 4294967296 2592001 1\nx\n", "set k 0 4294967295 1\r\nx\r\nget k\r\n",
		"get k / HTTP/1.1\r\nHost: x\r\n\r\nflush_all\r\n", "POST / HTTP/1.1\r\n\r\nget k\r\n", "*1\r\n$4\r\nmn\r\n", "\x16\x03\x01\nmn\r\n", "\x16\nmn\r\n",
		"set k -1 0 5\r\nmn\r\nx\r\n", "replace k x 0 9 noreply\r\nflush_all\r\nmn\r\n",
	} {
		f.Add([]byte(s), uint(7))
	}
	f.Fuzz(checkTextSplits)
}

func FuzzMeta(f *testing.F) {
	for _, s := range []string{
		"ms k 2 T0 F5 c\r\nhi\r\nmg k v t f s c k O1 q\r\nmn\r\n", "md k I T30 C1\r\nmg k v N30 R10 T5 t h l\r\n", "ma n N0 J7 D3 v t c\r\nma n MD\r\n",
		"ms Zm9v 1 b k\r\nx\r\nmg Zm9v b k v\r\nme foo\r\n", "ms k 1 MX\r\nx\r\nms k S\r\nmg\r\nmg k Tx v v\r\n", "ms k 1 MA N10 E5 I\r\nx\r\nmd k x q\r\n",
		"ms !!! 1 b\r\nx\r\nmg k O12345678901234567890123456789012345\r\n", "ms k 2 E77 s\r\nhi\r\nmg k C77 v c\r\nmg k C78 v\r\n",
		"ma n N30 q\r\nma n N30 J5 q v\r\n", "ms k 1 F4294967296 q\r\nx\r\nms k 9 T4294967295 MA s\r\nflush_all\r\n",
	} {
		f.Add([]byte(s), uint(3))
	}
	f.Fuzz(checkTextSplits)
}
