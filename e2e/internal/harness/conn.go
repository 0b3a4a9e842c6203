package harness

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

// Conn is a memcached connection that sends requests byte for byte, without a client library. Some
// requests have no reply and others have several, so RoundTrip ends each with a marker; see MarkerKey.
type Conn struct {
	net.Conn
	Server *Process
	Reader *bufio.Reader // Buffers the replies

	MarkersSent int // Markers are numbered from 1
	lastMarker  int // Number of the last marker whose reply was read
}

// Connect waits until the server accepts a connection. The connection is closed when the test ends.
func Connect(t testing.TB, p *Process) (conn *Conn) {
	t.Helper()
	Eventually(t, p.Name+" accepts a connection", func() (err error) {
		if p.Process != nil && p.HasExited() { // Some tests know only the address
			t.Fatalf("%s has exited", p.Name)
		}
		conn, err = Dial(p)
		return err
	})
	t.Cleanup(func() { conn.Close() })
	return conn
}

// Dial connects once to the memcached port of a process. The caller closes the connection.
func Dial(p *Process) (*Conn, error) {
	c, err := net.DialTimeout("tcp", p.Addr, WaitTimeout)
	if err != nil {
		return nil, err
	}
	return &Conn{Conn: c, Server: p, Reader: bufio.NewReaderSize(c, 64<<10)}, nil
}

// TryRequest sends a request and returns its replies, or an error for a SERVER_ERROR. A node
// reports a failed read by closing the connection, so TryRequest reconnects for the next call.
func (conn *Conn) TryRequest(request string) (string, error) {
	replies, err := conn.RoundTrip([]byte(request))
	if err != nil {
		conn.Close()
		if newConn, err := Dial(conn.Server); err == nil {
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
func joinReplies(replies []Reply) string {
	lines := make([]string, 0, len(replies))
	for _, reply := range replies {
		lines = append(lines, reply.String())
	}
	return strings.Join(lines, "\n")
}

// Reply is one reply line of the text protocol and the value that follows it.
type Reply struct {
	Line  string
	Value []byte // Includes the trailing CR LF; nil if the reply has no value
}

// String returns the line and, on a second line, the value.
func (reply Reply) String() string {
	if reply.Value == nil {
		return reply.Line
	}
	return reply.Line + "\n" + strings.TrimSuffix(string(reply.Value), "\r\n")
}

// ReadReply reads the next reply. It strips only CR LF, so a wrong line ending fails comparisons.
func (conn *Conn) ReadReply() (Reply, error) {
	line, err := conn.Reader.ReadString('\n')
	if err != nil {
		return Reply{Line: line}, err
	}
	reply := Reply{Line: strings.TrimSuffix(line, "\r\n")}
	if n, ok := parseValueLength(reply.Line); ok {
		reply.Value = make([]byte, n+2)
		if _, err := io.ReadFull(conn.Reader, reply.Value); err != nil {
			return reply, fmt.Errorf("in the value of %q: %w", reply.Line, err)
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

// MarkerKey is the key of marker requests. A marker has a unique reply, which shows where the
// replies to the preceding requests end.
const MarkerKey = "~mark"

// AppendMarker appends the next marker request, whose number is then MarkersSent.
func (conn *Conn) AppendMarker(b []byte) []byte {
	conn.MarkersSent++
	b = append(b, "mg "+MarkerKey+" Omark"...)
	b = strconv.AppendInt(b, int64(conn.MarkersSent), 10)
	return append(b, '\r', '\n')
}

// parseMarker returns the marker number in a reply, or 0 if it is not a marker's reply.
func parseMarker(reply Reply) int {
	rest, ok := strings.CutPrefix(reply.Line, "EN Omark")
	if !ok {
		return 0
	}
	n, err := strconv.Atoi(rest)
	if err != nil {
		return 0
	}
	return n
}

// ReadToMarker returns the replies that precede the reply to marker n or a later marker.
func (conn *Conn) ReadToMarker(n int) ([]Reply, error) {
	var replies []Reply
	for conn.lastMarker < n {
		reply, err := conn.ReadReply()
		if err != nil {
			if reply.Line != "" {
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

// RoundTrip sends a request and returns all replies to it. It appends two markers, because the
// server consumes the first as data if the request is truncated.
func (conn *Conn) RoundTrip(request []byte) ([]Reply, error) {
	if err := conn.SetDeadline(time.Now().Add(WaitTimeout)); err != nil {
		return nil, err
	}
	b := conn.AppendMarker(bytes.Clone(request))
	b = conn.AppendMarker(b)
	// The server may close the connection before it has read everything. Read its replies anyway.
	_, writeErr := conn.Write(b)
	replies, err := conn.ReadToMarker(conn.MarkersSent)
	if err == nil {
		err = writeErr
	}
	return replies, err
}

// MustRequest sends a request and returns its joined replies. A connection error fails the test.
func (conn *Conn) MustRequest(t testing.TB, request string) string {
	t.Helper()
	replies, err := conn.RoundTrip([]byte(request))
	if err != nil {
		t.Fatalf("%.80q: got %v, then %v", request, replies, err)
	}
	return joinReplies(replies)
}

// ExpectReply sends a request and fails the test unless the joined replies equal want.
func (conn *Conn) ExpectReply(t testing.TB, request, want string) {
	t.Helper()
	if got := conn.MustRequest(t, request); got != want {
		t.Fatalf("%.80q: got %.200q, want %.200q", request, got, want)
	}
}

// ExpectServed is like ExpectReply, for a request that needs other processes. It does not retry.
// After an error, it also reports how long the machine stalled (MustSucceed).
func (conn *Conn) ExpectServed(t testing.TB, request, want string) {
	t.Helper()
	MustSucceed(t, fmt.Sprintf("%.80q", request), func() error {
		got, err := conn.TryRequest(request)
		if err != nil {
			return err
		}
		if got != want {
			t.Fatalf("%.80q: got %.200q, want %.200q", request, got, want)
		}
		return nil
	})
}

// ReadStat returns one value from the stats command.
func (conn *Conn) ReadStat(t testing.TB, name string) string {
	t.Helper()
	for line := range strings.Lines(conn.MustRequest(t, "stats\r\n")) {
		if rest, ok := strings.CutPrefix(line, "STAT "+name+" "); ok {
			return strings.TrimSpace(rest)
		}
	}
	t.Fatalf("stats has no %s", name)
	return ""
}

// RequestOne sends a request that must have exactly one reply, and returns that reply.
func (conn *Conn) RequestOne(format string, args ...any) (string, error) {
	replies, err := conn.RoundTrip(fmt.Appendf(nil, format, args...))
	if err != nil {
		return "", err
	}
	if len(replies) != 1 {
		return "", fmt.Errorf("%q: got %q, want one reply", format, replies)
	}
	return replies[0].String(), nil
}

// UnexpectedReply returns an error that quotes a reply.
func UnexpectedReply(reply string) error { return fmt.Errorf("unexpected reply %q", reply) }

// IsConnClosed reports whether an error means that either side has closed the connection.
func IsConnClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// RunConcurrently runs work on n connections concurrently and waits for all of them.
func RunConcurrently(t *testing.T, p *Process, n int, work func(i int, conn *Conn) error) {
	t.Helper()
	conns := make([]*Conn, n)
	for i := range conns {
		conns[i] = Connect(t, p)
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
