package harness

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

const (
	stallAftermath = 3 * time.Second // How long nodes may need to recover from a stall
	slowThreshold  = 4 * time.Second // A slower operation counts as delayed
)

// stalls records when the machine stalled. A busy machine stalls every process on it, so tests subtract
// the stalls from the latencies that they observe. Main sets it.
var stalls *testenv.Stalls

// StallTime returns how much of an interval is explained by stalls of the machine.
func StallTime(from, until time.Time) time.Duration {
	return stalls.Between(from.Add(-stallAftermath), until)
}

// maxOpLatency limits the latency of one operation in the full tier, excluding machine stalls.
const maxOpLatency = 8 * time.Second

// LatencyMonitor tracks the slowest operation, excluding machine stalls. Faults may slow an
// operation, but it must not hang.
type LatencyMonitor struct {
	mu         sync.Mutex
	maxLatency time.Duration
	slowestOp  string
}

// RecordOp records an operation that has just finished.
func (s *LatencyMonitor) RecordOp(op string, startTime time.Time) {
	now := time.Now()
	latency := now.Sub(startTime)
	if latency > slowThreshold { // Look up stalls only for slow operations
		latency -= StallTime(startTime, now)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if latency > s.maxLatency {
		s.maxLatency, s.slowestOp = latency, op
	}
}

// CheckMaxLatency logs the maximum latency. In a thorough run, it fails the test if an operation has hung.
func (s *LatencyMonitor) CheckMaxLatency(t testing.TB) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Logf("the longest operation took %v", s.maxLatency.Round(time.Millisecond))
	if testenv.IsThorough() && s.maxLatency > maxOpLatency {
		t.Errorf("%s hung for %v, excluding machine stalls", s.slowestOp, s.maxLatency.Round(time.Millisecond))
	}
}

// startLatencyProbes writes and reads through each endpoint until done is closed. The returned
// function waits for the probes and checks their maximum latency.
func (c *Cluster) startLatencyProbes(endpoints []string, done <-chan struct{}) (check func()) {
	var s LatencyMonitor
	var wg sync.WaitGroup
	for i, endpoint := range endpoints {
		wg.Go(func() {
			server := &Process{Addr: endpoint}
			var conn *Conn
			for n := 0; ; n++ {
				if conn == nil {
					conn, _ = Dial(server) // The node may be down
				}
				if conn != nil && !conn.probeLatency(&s, fmt.Sprintf("pulse%d-%d", i+1, n/2%200), n%2 == 0) {
					conn.Close()
					conn = nil
				}
				select {
				case <-done:
					if conn != nil {
						conn.Close()
					}
					return
				case <-time.After(20 * time.Millisecond):
				}
			}
		})
	}
	return func() {
		c.T.Helper()
		wg.Wait()
		s.CheckMaxLatency(c.T)
	}
}

// probeLatency times one operation and reports whether it received any reply.
func (conn *Conn) probeLatency(s *LatencyMonitor, key string, write bool) bool {
	request := "mg " + key + "\r\n"
	if write {
		request = "ms " + key + " 1\r\nx\r\n"
	}
	startTime := time.Now()
	err := conn.SetDeadline(startTime.Add(WaitTimeout))
	if err == nil {
		_, err = conn.Write([]byte(request))
	}
	if err == nil {
		_, err = conn.ReadReply()
	}
	s.RecordOp(fmt.Sprintf("%q at %v", request, conn.RemoteAddr()), startTime)
	return err == nil
}
