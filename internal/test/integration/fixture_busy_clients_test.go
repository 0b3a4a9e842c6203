package integration_test

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
)

// This file holds the clients that run in the background while a test changes the cluster.

// busyClients send requests without pausing.
type busyClients struct {
	quit     chan struct{}
	wg       sync.WaitGroup
	replies  atomic.Int64
	mu       sync.Mutex
	failures []string // The first 10
}

// startBusyClients starts clients that write their own keys and increment shared counters.
func startBusyClients(t *testing.T, all ...*node.Node) *busyClients {
	t.Helper()
	return startBusyClientsOn(t, 10*len(all), func(i int) *client { return dial(t, all[i%len(all)]) })
}

// startBusyClientsOn is like startBusyClients, with n connections that connect opens.
func startBusyClientsOn(t *testing.T, n int, connect func(i int) *client) *busyClients {
	t.Helper()
	b := &busyClients{quit: make(chan struct{})}
	for i := range n {
		c := connect(i)
		b.wg.Go(func() {
			for k := 0; ; k++ {
				own, shared := fmt.Sprintf("busy%d-%d", i, k%8), fmt.Sprint("busy", k%64)
				for _, q := range [][2]string{
					{fmt.Sprintf("set %s 0 0 1\r\nx\r\n", own), "STORED"},
					{fmt.Sprintf("mg %s v\r\n", own), "VA 1"},
					{fmt.Sprintf("ma %s N0\r\n", shared), "HD"},
					{fmt.Sprintf("mg %s\r\n", shared), "HD"},
				} {
					select {
					case <-b.quit:
						return
					default:
					}
					got := c.roundTrip(q[0])
					if b.replies.Add(1); got == "VA 1" {
						c.roundTrip("")
					}
					if got != q[1] {
						b.recordFailure(fmt.Sprintf("%q: %s", strings.TrimSpace(q[0]), got))
					}
				}
			}
		})
	}
	t.Cleanup(b.stop)
	return b
}

func (b *busyClients) recordFailure(what string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.failures) < 10 {
		b.failures = append(b.failures, what)
	}
}

// awaitReplies waits for n more replies.
func (b *busyClients) awaitReplies(n int64) {
	deadline := time.Now().Add(testTimeout)
	for until := b.replies.Load() + n; b.replies.Load() < until && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

func (b *busyClients) stop() {
	select {
	case <-b.quit:
	default:
		close(b.quit)
	}
	b.wg.Wait()
}

// pooledClients behave like a good connection pool. Before each request they check whether the
// connection is closed, and if so they switch to another node.
type pooledClients struct {
	t          *testing.T
	quit       chan struct{}
	leave      chan struct{} // Closing it makes the last node's clients switch nodes
	wg         sync.WaitGroup
	connected  sync.WaitGroup // Waits for each client's first reply
	replies    atomic.Int64
	reconnects atomic.Int64
	failures   atomic.Int64
}

// startPooledClients starts four clients on each node.
func startPooledClients(t *testing.T, all ...*node.Node) *pooledClients {
	t.Helper()
	p := &pooledClients{t: t, quit: make(chan struct{}), leave: make(chan struct{})}
	p.connected.Add(4 * len(all))
	for i := range 4 * len(all) {
		p.wg.Go(func() { p.runClient(i, all) })
	}
	t.Cleanup(p.stop)
	p.connected.Wait()
	return p
}

func (p *pooledClients) stop() {
	select {
	case <-p.quit:
	default:
		close(p.quit)
	}
	p.wg.Wait()
}

func (p *pooledClients) recordFailure(format string, args ...any) {
	if p.failures.Add(1) == 1 {
		p.t.Errorf(format, args...)
	}
}

func (p *pooledClients) runClient(i int, all []*node.Node) {
	at := i % len(all)
	var first sync.Once
	defer first.Do(p.connected.Done)
	for {
		nc, err := dialTCP(p.t, all[at].ClientAddr().String())
		if err != nil { // The node has stopped, and no request was sent
			at = (at + 1) % len(all)
			continue
		}
		reconnect := p.useConn(nc, i, at == len(all)-1, func() { first.Do(p.connected.Done) })
		_ = nc.Close()
		if !reconnect {
			return
		}
		p.reconnects.Add(1)
		at = (at + 1) % len(all)
	}
}

// useConn sends requests until the node or the test ends the connection. It reports whether to
// reconnect.
func (p *pooledClients) useConn(nc net.Conn, i int, last bool, onReply func()) bool {
	r := bufio.NewReader(nc)
	leave := p.leave
	if !last {
		leave = nil
	}
	for k := 0; ; k++ {
		_ = nc.SetReadDeadline(time.Now().Add(time.Duration(20+i) * time.Millisecond))
		if _, err := r.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
			return true
		}
		_ = nc.SetReadDeadline(time.Time{})
		select {
		case <-p.quit:
			return false
		case <-leave:
			return true
		default:
		}
		// Use keys that the test does not check.
		q, want := fmt.Sprintf("set polite%d-%d 0 0 1\r\nx\r\n", i, k), "STORED\r\n"
		if k%2 == 1 {
			q, want = "get nothing\r\n", "END\r\n"
		}
		_, err := nc.Write([]byte(q))
		line := ""
		if err == nil {
			line, err = r.ReadString('\n')
		}
		if err != nil {
			p.recordFailure("no reply: %v", err)
			return true
		}
		if line != want {
			p.recordFailure("%q", line)
		}
		p.replies.Add(1)
		onReply()
	}
}

// startReaders reads from each node until the test ends, which makes buckets migrate in waves.
func startReaders(t *testing.T, all ...*node.Node) {
	t.Helper()
	var clients sync.WaitGroup
	var conns []net.Conn
	for _, n := range all {
		c := connectClient(t, n)
		conns = append(conns, c)
		clients.Go(func() {
			in := bufio.NewReader(c)
			for i := 0; ; i++ {
				if _, err := fmt.Fprintf(c, "get nothing%d\r\n", i%100); err != nil {
					return // the test has ended
				}
				if _, err := in.ReadString('\n'); err != nil {
					return
				}
				time.Sleep(5 * time.Millisecond) // Leave CPU for parallel tests
			}
		})
	}
	t.Cleanup(func() {
		for _, c := range conns {
			_ = c.Close()
		}
		clients.Wait()
	})
}
