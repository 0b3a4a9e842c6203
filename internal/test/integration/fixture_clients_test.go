package integration_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/gateway"
	"unkai/internal/node"
)

// This file holds the clients that send one request or one pipeline at a time.

// connectClient connects to the memcached port, and retries while the node refuses connections.
func connectClient(t testing.TB, n *node.Node) net.Conn {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(5 * time.Millisecond) {
		c, err := dialTCP(t, n.ClientAddr().String())
		if err == nil {
			return c
		}
		if !errors.Is(err, syscall.ECONNREFUSED) || time.Now().After(until) {
			t.Fatal(err)
		}
	}
}

// client speaks memcached's text protocol.
type client struct {
	t *testing.T
	c net.Conn
	r *bufio.Reader
}

func dial(t *testing.T, n *node.Node) *client {
	t.Helper()
	c := connectClient(t, n)
	t.Cleanup(func() { _ = c.Close() })
	return &client{t, c, bufio.NewReader(c)}
}

// dialAddr connects a client to the ClientAddr of a node or gateway, from within its zone.
func dialAddr(t *testing.T, addr net.Addr) *client {
	t.Helper()
	c, err := dialTCP(t, addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &client{t, c, bufio.NewReader(c)}
}

// roundTrip sends request, which may be empty, and returns the next line of the reply.
func (c *client) roundTrip(request string) string {
	c.t.Helper()
	defer checkLatency(c.t, request)()
	if err := c.c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		c.t.Fatal(err)
	}
	if _, err := io.WriteString(c.c, request); err != nil {
		c.t.Fatal(err)
	}
	line, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatal(err)
	}
	return strings.TrimRight(line, "\r\n")
}

func (c *client) set(key, value string) {
	c.t.Helper()
	if got := c.roundTrip(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)); got != "STORED" {
		c.t.Fatalf("set %s: %s", key, got)
	}
}

func (c *client) get(key string) string {
	c.t.Helper()
	head := c.roundTrip("get " + key + "\r\n")
	if head == "END" {
		return ""
	}
	if !strings.HasPrefix(head, "VALUE ") {
		c.t.Fatalf("get %s: %s", key, head)
	}
	value := c.roundTrip("")
	if end := c.roundTrip(""); end != "END" {
		c.t.Fatalf("get %s: %s", key, end)
	}
	return value
}

func (c *client) fillKeys(from, to int) {
	c.t.Helper()
	for i := from; i < to; i++ {
		c.set(fmt.Sprint("key", i), fmt.Sprint("value", i))
	}
}

func (c *client) checkKeys(to int) {
	c.t.Helper()
	for i := range to {
		if got, want := c.get(fmt.Sprint("key", i)), fmt.Sprint("value", i); got != want {
			c.t.Fatalf("key%d is %q, want %q", i, got, want)
		}
	}
}

// sendCommands sends memcached requests and returns the reply up to the first line that starts with
// end.
func sendCommands(t *testing.T, n *node.Node, requests, end string) string {
	t.Helper()
	defer checkLatency(t, requests)()
	c := connectClient(t, n)
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(c, requests); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		out.WriteString(line)
		if err != nil {
			t.Fatalf("%v after %q", err, out.String())
		}
		if strings.HasPrefix(line, end) {
			return out.String()
		}
	}
}

// dialGateway returns a function that sends a memcached request and reads until the reply ends with
// last.
func dialGateway(t *testing.T, g *gateway.Gateway) func(request, last string) string {
	t.Helper()
	c, err := net.Dial("tcp", g.ClientAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	r := bufio.NewReader(c)
	return func(request, last string) (all string) {
		t.Helper()
		if _, err := fmt.Fprint(c, request); err != nil {
			t.Fatal(err)
		}
		for !strings.HasSuffix(all, last) {
			line, err := r.ReadString('\n')
			if all += line; err != nil {
				t.Fatal(all, err)
			}
		}
		return all
	}
}

// setKeys sends n pipelined sets, and returns how many were stored.
func setKeys(t *testing.T, to *node.Node, prefix string, n, ttl, size int) int {
	t.Helper()
	var requests strings.Builder
	for i := range n {
		fmt.Fprintf(&requests, "set %s%d 0 %d %d\r\n%s\r\n", prefix, i, ttl, size, strings.Repeat("v", size))
	}
	return strings.Count(sendCommands(t, to, requests.String()+"mn\r\n", "MN"), "STORED\r\n")
}

func runOp(n *node.Node, kind kv.Kind, key, value string) kv.Result {
	b := kv.Batch{Ops: []kv.Op{{Kind: kind, Key: []byte(key), Value: []byte(value), Delta: 1}}}
	n.Do(&b)
	return b.Results[0]
}

func numberedKeys(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%s%03d", prefix, i))
	}
	return keys
}

// paddedValue returns a value of the given size that starts with its key.
func paddedValue(key string, size int) string { return key + strings.Repeat(".", size-len(key)) }

// keyRequest is an HTTP request for a key, with its expected response.
type keyRequest struct {
	method, path string // Relative to /v1/keys/
	header       string // One "Name: value" per line
	body         string

	code       int
	wantHeader string // Same format; a bare "Name:" must be absent
	wantBody   string // A substring, or the exact body after a leading "="
}

// do sends the request and checks the response.
func (q keyRequest) do(t *testing.T, n *node.Node) http.Header {
	t.Helper()
	var body io.Reader
	if q.body != "" {
		body = strings.NewReader(q.body)
	}
	r, err := http.NewRequestWithContext(t.Context(), q.method, "http://"+n.HTTPAddr().String()+"/v1/keys/"+q.path, body)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(q.header) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		r.Header.Add(name, value)
	}
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	defer client.CloseIdleConnections()
	w, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Body.Close() }()
	got, err := io.ReadAll(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	exact, isExact := strings.CutPrefix(q.wantBody, "=")
	if w.StatusCode != q.code || isExact && string(got) != exact || !isExact && !strings.Contains(string(got), q.wantBody) {
		t.Errorf("%s %s [%s]: %s %.200q, want %d %.200q", q.method, q.path, q.header, w.Status, got, q.code, q.wantBody)
	}
	for line := range strings.Lines(q.wantHeader) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		if got := w.Header.Get(name); got != strings.TrimSpace(value) {
			t.Errorf("%s %s [%s]: %s is %q, want %q", q.method, q.path, q.header, name, got, value)
		}
	}
	if cached := w.Header.Get("Cache-Control"); cached != "private, no-cache, no-transform" {
		t.Errorf("%s %s: Cache-Control is %q", q.method, q.path, cached)
	}
	return w.Header
}
