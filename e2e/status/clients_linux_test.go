package status

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/base/wait"
	"unkai/internal/test/redistest"
)

const (
	requestInterval = 100 * time.Millisecond
	// clientTimeout exceeds the servers' request timeout.
	clientTimeout = 3 * time.Second
	// valueBytes needs several packets.
	valueBytes = 20_000
	storedKeys = 20
)

// storedKey returns a key that is only read. A read of a key that is being written may have to finish that write.
func storedKey(i int) string { return fmt.Sprint("stored", i) }

func (s *site) storeKeys() {
	conn := &connection{addr: s.redisAddr(0)}
	defer conn.close()
	for i := range storedKeys {
		harness.Eventually(s.t, "a key is stored", func() error {
			return conn.do([]string{"SET", storedKey(i), strings.Repeat("v", valueBytes)})
		})
	}
}

type workload int

const (
	reads      workload = iota
	writes              // They replace values of the same size, which a full node still accepts
	inserts             // Each write has a new key
	reconnects          // Each read uses a new connection
)

// client sends one kind of request to one address, and records the outcomes.
type client struct {
	name string

	mu       sync.Mutex
	outcomes []outcome
}

type outcome struct {
	start, end time.Time
	err        error
}

func startClient(t *testing.T, name, addr string, kind workload) *client {
	c := &client{name: name}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	running.Go(func() {
		conn := &connection{addr: addr}
		defer conn.close()
		for i := 0; wait.Sleep(ctx, requestInterval) == nil; i++ {
			var request []string
			switch kind {
			case reads, reconnects:
				request = []string{"GET", storedKey(i % storedKeys)}
			case writes:
				request = []string{"SET", fmt.Sprint(name, i%20), strings.Repeat("v", valueBytes)}
			case inserts:
				request = []string{"SET", fmt.Sprint(name, i), "v"}
			}
			start := time.Now()
			err := conn.do(request)
			if kind == reconnects {
				conn.close()
			}
			c.mu.Lock()
			c.outcomes = append(c.outcomes, outcome{start, time.Now(), err})
			c.mu.Unlock()
		}
	})
	return c
}

// connection reconnects as client libraries do.
type connection struct {
	addr string
	conn *redistest.Client
}

// do sends a request. If the server has closed an idle connection, it uses a new one;
// see docs/decisions/requests.md#closing-a-connection.
func (c *connection) do(request []string) error {
	wasOpen := c.conn != nil
	err := c.send(request)
	isClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	if wasOpen && isClosed {
		return c.send(request)
	}
	return err
}

func (c *connection) send(request []string) error {
	if c.conn == nil {
		nc, err := net.DialTimeout("tcp", c.addr, clientTimeout)
		if err != nil {
			return err
		}
		c.conn = redistest.Wrap(nc)
	}
	reply, err := c.conn.Try(time.Now().Add(clientTimeout), request...)
	if err != nil {
		c.close()
		return err
	}
	if strings.HasPrefix(reply, "-") {
		return errors.New(reply)
	}
	return nil
}

func (c *connection) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// since returns the outcomes of the requests that have ended after a time.
func (c *client) since(at time.Time) []outcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.outcomes), func(o outcome) bool { return o.end.Before(at) })
}

// firstError returns the first error since a time. A client whose request hangs has not succeeded either.
func (c *client) firstError(since time.Time) error {
	outcomes := c.since(since)
	if len(outcomes) == 0 {
		return fmt.Errorf("%s: no request has ended", c.name)
	}
	for _, o := range outcomes {
		if o.err != nil {
			return fmt.Errorf("%s: after %v: %w", c.name, o.start.Sub(since).Round(time.Millisecond), o.err)
		}
	}
	return nil
}

// hasFailedThroughout reports whether errors began before a period, and have recurred in each third of it. It ignores
// the errors before notBefore, which belong to earlier faults.
func (c *client) hasFailedThroughout(start, end, notBefore time.Time) bool {
	third := end.Sub(start) / 3
	earliest := start.Add(-third)
	var hasFailed [4]bool
	for _, o := range c.since(earliest) {
		part := int(o.end.Sub(earliest) / third)
		if o.err != nil && part < len(hasFailed) && o.end.After(notBefore) {
			hasFailed[part] = true
		}
	}
	return !slices.Contains(hasFailed[:], false)
}

// awaitClients waits until all clients have worked for a second.
func (s *site) awaitClients() {
	s.t.Helper()
	harness.Eventually(s.t, "all clients work", func() (err error) {
		for _, c := range s.clients {
			err = errors.Join(err, c.firstError(time.Now().Add(-time.Second)))
		}
		return err
	})
}
