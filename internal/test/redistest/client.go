// Package redistest is a minimal Redis client for tests. It shares no code with the server.
package redistest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Client returns replies as text: +OK, -ERR text, :1, $"value", $nil, _ or *[ :1 $"a" ].
type Client struct {
	net.Conn
	t testing.TB
	r *bufio.Reader
}

// New returns a client that closes conn when the test ends.
func New(t testing.TB, conn net.Conn) *Client {
	t.Cleanup(func() { _ = conn.Close() })
	return &Client{Conn: conn, t: t, r: bufio.NewReader(conn)}
}

// Wrap returns a client that belongs to no test. It does not support Want.
func Wrap(conn net.Conn) *Client { return &Client{Conn: conn, r: bufio.NewReader(conn)} }

// Dial connects to a server.
func Dial(t testing.TB, addr string) *Client {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return New(t, conn)
}

// Encode returns the RESP encoding of requests.
func Encode(requests ...[]string) (out []byte) {
	for _, args := range requests {
		out = fmt.Appendf(out, "*%d\r\n", len(args))
		for _, arg := range args {
			out = fmt.Appendf(out, "$%d\r\n%s\r\n", len(arg), arg)
		}
	}
	return out
}

// Pipeline sends requests in one write. A reply that was lost starts with an exclamation mark.
func (c *Client) Pipeline(requests ...[]string) (replies []string) {
	_, _ = c.Write(Encode(requests...)) // The reads fail too
	for range requests {
		replies = append(replies, c.Receive())
	}
	return replies
}

// Try sends one request, and returns an error if its reply does not arrive by the deadline.
func (c *Client) Try(deadline time.Time, args ...string) (string, error) {
	if err := c.SetDeadline(deadline); err != nil {
		return "", err
	}
	if _, err := c.Write(Encode(args)); err != nil {
		return "", err
	}
	return c.readReply()
}

// Do is Pipeline for one request.
func (c *Client) Do(args ...string) string { return c.Pipeline(args)[0] }

// Want sends a pipeline such as "SET k v; GET k", and checks the last reply. A want that ends with
// "..." is a prefix.
func (c *Client) Want(pipeline, want string) {
	c.t.Helper()
	replies := c.Pipeline(splitPipeline(pipeline)...)
	got := replies[len(replies)-1]
	if prefix, isPrefix := strings.CutSuffix(want, "..."); got != want && (!isPrefix || !strings.HasPrefix(got, prefix)) {
		c.t.Errorf("%.200s:\n got %.300s\nwant %.300s", pipeline, got, want)
	}
}

func splitPipeline(pipeline string) (requests [][]string) {
	for request := range strings.SplitSeq(pipeline, "; ") {
		requests = append(requests, strings.Split(request, " "))
	}
	return requests
}

// IsMemcached reports whether a request for Send is in lower case, and so belongs to the memcached protocol.
func IsMemcached(request string) bool { return request[0] >= 'a' }

// Send sends a pipeline as Want does, or one memcached request whose reply is a line.
func (c *Client) Send(pipeline string) []string {
	if !IsMemcached(pipeline) {
		return c.Pipeline(splitPipeline(pipeline)...)
	}
	_, _ = io.WriteString(c, pipeline+"\r\n") // The read fails too
	return []string{c.Receive()}
}

// Receive reads one reply.
func (c *Client) Receive() string {
	_ = c.SetReadDeadline(time.Now().Add(time.Minute)) // The read fails too
	reply, err := c.readReply()
	if err != nil {
		return "!" + err.Error()
	}
	return reply
}

func (c *Client) readReply() (string, error) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return "", err
	}
	marker := line[:1]
	if line = strings.TrimSuffix(line, "\r\n"); !strings.ContainsAny(marker, "$=*%~>") {
		return line, nil
	}
	n, err := strconv.Atoi(line[1:])
	switch {
	case err != nil || n < 0:
		return marker + "nil", err
	case marker == "$" || marker == "=":
		data := make([]byte, n+len("\r\n"))
		_, err := io.ReadFull(c.r, data)
		return marker + strconv.Quote(string(data[:n])), err
	case marker == "%":
		n *= 2
	}
	parts := []string{marker + "["}
	for range n {
		elem, err := c.readReply()
		if err != nil {
			return "", err
		}
		parts = append(parts, elem)
	}
	return strings.Join(parts, " ") + " ]", nil
}
