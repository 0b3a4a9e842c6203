package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// rawConn is a client connection that sends requests byte for byte, without a client library.
type rawConn struct {
	net.Conn
	server      *process
	r           *bufio.Reader
	markersSent int
	lastMarker  int // Number of the last marker whose reply was read
}

// connect waits until the server accepts a connection. The connection is closed when the test ends.
func connect(t testing.TB, p *process) (conn *rawConn) {
	t.Helper()
	eventually(t, p.name+" accepts a connection", func() (err error) {
		if p.Process != nil && p.HasExited() { // Some tests know only the address
			t.Fatalf("%s has exited", p.name)
		}
		conn, err = dial(p)
		return err
	})
	t.Cleanup(func() { conn.Close() })
	return conn
}

func dial(p *process) (*rawConn, error) {
	c, err := net.DialTimeout("tcp", p.addr, waitTimeout)
	if err != nil {
		return nil, err
	}
	return &rawConn{Conn: c, server: p, r: bufio.NewReaderSize(c, 64<<10)}, nil
}

// tryRequest sends a request and returns its replies, or an error for a SERVER_ERROR. A node
// reports a failed read by closing the connection, so tryRequest reconnects for the next call.
func (conn *rawConn) tryRequest(request string) (string, error) {
	replies, err := conn.roundTrip([]byte(request))
	if err != nil {
		conn.Close()
		if newConn, err := dial(conn.server); err == nil {
			*conn = *newConn
		}
		return "", fmt.Errorf("%.80q: got %v, then %w", request, replies, err)
	}
	answer := joinReplies(replies)
	if strings.HasPrefix(answer, "SERVER_ERROR ") {
		return "", errors.New(answer)
	}
	return answer, nil
}

// joinReplies returns the replies separated by newlines, without CR LF.
func joinReplies(replies []textReply) string {
	lines := make([]string, 0, len(replies))
	for _, reply := range replies {
		lines = append(lines, reply.String())
	}
	return strings.Join(lines, "\n")
}

// textReply is one reply line of the text protocol and the value that follows it.
type textReply struct {
	line  string
	value []byte // Includes the trailing CR LF; nil if the reply has no value
}

func (reply textReply) String() string {
	if reply.value == nil {
		return reply.line
	}
	return reply.line + "\n" + strings.TrimSuffix(string(reply.value), "\r\n")
}

// readReply reads the next reply. It strips only CR LF, so a wrong line ending fails comparisons.
func (conn *rawConn) readReply() (textReply, error) {
	line, err := conn.r.ReadString('\n')
	if err != nil {
		return textReply{line: line}, err
	}
	reply := textReply{line: strings.TrimSuffix(line, "\r\n")}
	if n, ok := parseValueLength(reply.line); ok {
		reply.value = make([]byte, n+2)
		if _, err := io.ReadFull(conn.r, reply.value); err != nil {
			return reply, fmt.Errorf("in the value of %q: %w", reply.line, err)
		}
	}
	return reply, nil
}

// parseValueLength returns the length of the value that follows a reply line, if there is one.
func parseValueLength(line string) (int, bool) {
	f := strings.Fields(line)
	index := 0
	switch {
	case len(f) >= 4 && f[0] == "VALUE":
		index = 3
	case len(f) >= 2 && f[0] == "VA":
		index = 1
	default:
		return 0, false
	}
	n, err := strconv.Atoi(f[index])
	return n, err == nil && n >= 0 && n <= 64<<20
}

// markerKey is the key of marker requests. A marker has a unique reply, which shows where the
// replies to the preceding requests end.
const markerKey = "~mark"

func (conn *rawConn) appendMarker(b []byte) []byte {
	conn.markersSent++
	b = append(b, "mg "+markerKey+" Omark"...)
	b = strconv.AppendInt(b, int64(conn.markersSent), 10)
	return append(b, '\r', '\n')
}

// parseMarker returns the marker number in a reply, or 0 if it is not a marker's reply.
func parseMarker(reply textReply) int {
	rest, ok := strings.CutPrefix(reply.line, "EN Omark")
	if !ok {
		return 0
	}
	n, err := strconv.Atoi(rest)
	if err != nil {
		return 0
	}
	return n
}

// readToMarker returns the replies that precede the reply to marker n or a later marker.
func (conn *rawConn) readToMarker(n int) ([]textReply, error) {
	var replies []textReply
	for conn.lastMarker < n {
		reply, err := conn.readReply()
		if err != nil {
			if reply.line != "" {
				replies = append(replies, reply)
			}
			return replies, err
		}
		if m := parseMarker(reply); m != 0 {
			conn.lastMarker = m
		} else {
			replies = append(replies, reply)
		}
	}
	return replies, nil
}

// roundTrip sends a request and returns all replies to it. It appends two markers, because the
// server consumes the first as data if the request is truncated.
func (conn *rawConn) roundTrip(request []byte) ([]textReply, error) {
	if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return nil, err
	}
	b := conn.appendMarker(bytes.Clone(request))
	b = conn.appendMarker(b)
	// The server may close the connection before it has read everything. Read its replies anyway.
	_, writeErr := conn.Write(b)
	replies, err := conn.readToMarker(conn.markersSent)
	if err == nil {
		err = writeErr
	}
	return replies, err
}

// mustRequest sends a request and returns its joined replies. A connection error fails the test.
func (conn *rawConn) mustRequest(t testing.TB, request string) string {
	t.Helper()
	replies, err := conn.roundTrip([]byte(request))
	if err != nil {
		t.Fatalf("%.80q: got %v, then %v", request, replies, err)
	}
	return joinReplies(replies)
}

// expectReply sends a request and fails the test unless the joined replies equal want.
func (conn *rawConn) expectReply(t testing.TB, request, want string) {
	t.Helper()
	if got := conn.mustRequest(t, request); got != want {
		t.Fatalf("%.80q: got %.200q, want %.200q", request, got, want)
	}
}

// expectServed is like expectReply, for a request that needs other processes. See mustSucceed.
func (conn *rawConn) expectServed(t testing.TB, request, want string) {
	t.Helper()
	mustSucceed(t, fmt.Sprintf("%.80q", request), func() error {
		got, err := conn.tryRequest(request)
		if err != nil {
			return err
		}
		if got != want {
			t.Fatalf("%.80q: got %.200q, want %.200q", request, got, want)
		}
		return nil
	})
}

// readStat returns one value from the stats command.
func (conn *rawConn) readStat(t testing.TB, name string) string {
	t.Helper()
	for line := range strings.Lines(conn.mustRequest(t, "stats\r\n")) {
		if rest, ok := strings.CutPrefix(line, "STAT "+name+" "); ok {
			return strings.TrimSpace(rest)
		}
	}
	t.Fatalf("stats has no %s", name)
	return ""
}

// requestOne sends a request that must have exactly one reply, and returns that reply.
func (conn *rawConn) requestOne(format string, args ...any) (string, error) {
	replies, err := conn.roundTrip(fmt.Appendf(nil, format, args...))
	if err != nil {
		return "", err
	}
	if len(replies) != 1 {
		return "", fmt.Errorf("%q: got %q, want one reply", format, replies)
	}
	return replies[0].String(), nil
}

func unexpectedReply(reply string) error { return fmt.Errorf("unexpected reply %q", reply) }

// isConnClosed reports whether an error means that either side has closed the connection.
func isConnClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// runConcurrently runs work on n connections concurrently and waits for all of them.
func runConcurrently(t *testing.T, p *process, n int, work func(i int, conn *rawConn) error) {
	t.Helper()
	conns := make([]*rawConn, n)
	for i := range conns {
		conns[i] = connect(t, p)
	}
	errs := make(chan error, n)
	for i, conn := range conns {
		go func() { errs <- work(i, conn) }()
	}
	var err error
	for range n {
		err = errors.Join(err, <-errs)
	}
	if err != nil {
		t.Fatal(err)
	}
}
