package integration_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
)

// This file holds the clients of the benchmarks.

// load is a set of clients that send requests on a fixed schedule.
type load struct {
	nodes        []*node.Node
	done, failed atomic.Int64
	quit         chan struct{}
	wg           sync.WaitGroup
	mu           sync.Mutex
	samples      latencies
}

type latencies struct{ reads, writes []time.Duration }

func (w *latencies) all() []time.Duration { return slices.Concat(w.reads, w.writes) }

// startLoad sends up to rate operations per second, spread over all nodes.
func startLoad(b *testing.B, all []*node.Node, records, size int, rate float64) *load {
	b.Helper()
	const clients = 48
	l := &load{nodes: all, quit: make(chan struct{})}
	for i := range clients {
		interval := time.Duration(clients / rate * float64(time.Second))
		l.wg.Go(func() {
			r := rand.New(rand.NewPCG(uint64(i), 1))
			due := time.Now().Add(time.Duration(r.Int64N(int64(interval) + 1)))
			for at := i; !l.isStopping(); at++ {
				c, err := net.Dial("tcp", all[at%len(all)].ClientAddr().String())
				if err != nil {
					continue // The node has stopped
				}
				due = l.sendRequests(c, r, records, size, due, interval)
				_ = c.Close()
			}
		})
	}
	return l
}

// takeLatencies returns the latencies recorded since the previous call.
func (l *load) takeLatencies() latencies {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := l.samples
	l.samples = latencies{}
	return out
}

func (l *load) stop() {
	select {
	case <-l.quit:
	default:
		close(l.quit)
	}
	l.wg.Wait()
}

// sendRequests sends a request every interval until the connection closes. Like a well-behaved
// client, it checks for a closed connection before each request. It returns when the next request
// is due.
func (l *load) sendRequests(c net.Conn, r *rand.Rand, records, size int, due time.Time, interval time.Duration) time.Time {
	in, value := bufio.NewReader(c), strings.Repeat("w", size-len("key000000000"))
	for ; ; due = due.Add(interval) {
		until := due
		if soon := time.Now().Add(100 * time.Microsecond); until.Before(soon) { // An expired deadline would hide a closed connection
			until = soon
		}
		if interval <= time.Microsecond {
			due = time.Now()
		} else {
			_ = c.SetReadDeadline(until) // Peek reports a closed connection
			if _, err := in.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
				return due
			}
			_ = c.SetReadDeadline(time.Time{})
		}
		if l.isStopping() {
			return due
		}
		isWrite := r.IntN(3) == 0
		q, end := fmt.Sprintf("get key%09d\r\n", r.IntN(records)), "END\r\n"
		if isWrite {
			q, end = fmt.Sprintf("set key%09d 0 0 %d\r\n%s\r\n", r.IntN(records), len(value), value), "STORED\r\n"
		}
		if _, err := io.WriteString(c, q); err != nil {
			l.failed.Add(1)
			return due
		}
		for {
			line, err := in.ReadString('\n')
			if err != nil || strings.HasPrefix(line, "SERVER_ERROR") {
				l.failed.Add(1)
			}
			if err != nil {
				return due
			}
			if line == end || strings.HasPrefix(line, "SERVER_ERROR") {
				break
			}
		}
		took := time.Since(due)
		l.done.Add(1)
		l.mu.Lock()
		if isWrite {
			l.samples.writes = append(l.samples.writes, took)
		} else {
			l.samples.reads = append(l.samples.reads, took)
		}
		l.mu.Unlock()
	}
}

func (l *load) isStopping() bool {
	select {
	case <-l.quit:
		return true
	default:
		return false
	}
}

func p99(all []time.Duration) time.Duration {
	slices.Sort(all)
	return all[len(all)*99/100]
}

// dialAll connects to each address.
func dialAll(b *testing.B, all ...net.Addr) map[net.Addr]*bufio.ReadWriter {
	b.Helper()
	clients := map[net.Addr]*bufio.ReadWriter{}
	for _, addr := range all {
		c, err := net.Dial("tcp", addr.String())
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = c.Close() })
		clients[addr] = bufio.NewReadWriter(bufio.NewReader(c), bufio.NewWriter(c))
	}
	return clients
}

// timeRequest returns the latency of a get, or of a set of 100 bytes.
func timeRequest(b *testing.B, c *bufio.ReadWriter, kind, key string) time.Duration {
	b.Helper()
	line, last := "get "+key+"\r\n", "END\r\n"
	if kind == "set" {
		line, last = fmt.Sprintf("set %s 0 0 100\r\n%0100d\r\n", key, 0), "STORED\r\n"
	}
	start := time.Now()
	_, err := c.WriteString(line)
	if err == nil {
		err = c.Flush()
	}
	for reply := ""; err == nil && reply != last; {
		if reply, err = c.ReadString('\n'); strings.HasPrefix(reply, "SERVER_ERROR") {
			b.Fatal(reply)
		}
	}
	if err != nil {
		b.Fatal(err)
	}
	return time.Since(start)
}
