package integration_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
)

// BenchmarkAttachLoaded attaches a fourth node to three disk nodes that hold 80 MB. Open-loop
// clients run at 30% of capacity, with one third writes. It reports the p99 latency during the
// attach relative to before, with and without the throttle. "p99-of-itself" compares two periods
// before the attach and shows the noise. "times-idle" is the duration relative to an attach without
// clients. Latency is measured from an operation's scheduled time. Run it with -benchtime 1x.
func BenchmarkAttachLoaded(b *testing.B) {
	const records, size = 20_000, 4000
	var idle []time.Duration // One entry per run with -count
	b.Run("idle", func(b *testing.B) {
		raiseMaxProcs(b)
		for b.Loop() {
			idle = append(idle, measureIdleAttach(b, records, size))
		}
	})
	slices.Sort(idle)
	for _, limited := range []bool{false, true} {
		b.Run(fmt.Sprintf("limited=%v", limited), func(b *testing.B) {
			for b.Loop() {
				if took := attachLoaded(b, records, size, limited); len(idle) > 0 {
					b.ReportMetric(took/idle[len(idle)/2].Seconds(), "times-idle")
				}
			}
		})
	}
}

func attachLoaded(b *testing.B, records, size int, limited bool) (seconds float64) {
	raiseMaxProcs(b)
	start := func(others []*node.Node) *node.Node {
		n := startBenchNode(b, others)
		if !limited {
			n.DisableThrottle()
		}
		return n
	}
	var all []*node.Node
	for range 3 {
		all = append(all, start(all))
		awaitIdle(b, all[0], len(all))
	}
	fillFast(b, all[0], records, size)
	l := startLoad(b, all, records, size, 1<<30)
	time.Sleep(2 * time.Second)
	l.stop()
	capacity := float64(l.done.Load()) / 2
	l = startLoad(b, all, records, size, 0.3*capacity)
	defer l.stop()
	time.Sleep(2 * time.Second)
	l.takeLatencies()
	time.Sleep(8 * time.Second) // Longer than the interval between compactions
	first := l.takeLatencies()
	time.Sleep(8 * time.Second)
	before := l.takeLatencies()
	b.ReportMetric(float64(p99(before.all()))/float64(p99(first.all())), "p99-of-itself")
	start(all)
	var startedAt, ended time.Time
	for ended.IsZero() {
		seen := fetchNodes(b, all[0])
		switch {
		case startedAt.IsZero() && seen.Job != nil:
			startedAt = time.Now()
			l.takeLatencies()
		case !startedAt.IsZero() && seen.Job == nil && seen.Migrating == 0:
			ended = time.Now()
		}
		time.Sleep(100 * time.Millisecond)
	}
	during := l.takeLatencies()
	took := ended.Sub(startedAt).Seconds()
	b.ReportMetric(float64(p99(during.all()))/float64(p99(before.all())), "p99-ratio")
	b.ReportMetric(float64(p99(during.reads))/float64(p99(before.reads)), "reads-p99-ratio")
	b.ReportMetric(float64(p99(during.writes))/float64(p99(before.writes)), "writes-p99-ratio")
	b.ReportMetric(float64(p99(before.all()))/1e6, "ms-p99-before")
	b.ReportMetric(took, "s")
	b.ReportMetric(float64(records*size)*3/4/took/(1<<20), "MiB/s")
	b.ReportMetric(0.3*capacity, "asked/s")
	b.ReportMetric(float64(l.failed.Load()), "failed")
	return took
}

// raiseMaxProcs gives each node as many threads as it would have in its own process. A thread
// blocked on the disk keeps its P for a while. With one P per core, four nodes that fsync
// constantly starve runnable goroutines a third of the time.
func raiseMaxProcs(b *testing.B) {
	b.Helper()
	previous := runtime.GOMAXPROCS(0)
	runtime.GOMAXPROCS(4 * previous)
	b.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}

func p99(all []time.Duration) time.Duration {
	slices.Sort(all)
	return all[len(all)*99/100]
}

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
