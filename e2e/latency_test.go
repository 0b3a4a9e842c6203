package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// maxOpLatency limits the latency of one operation in the full tier, excluding machine stalls.
const maxOpLatency = 8 * time.Second

// latencyMonitor tracks the slowest operation, excluding machine stalls. Faults may slow an
// operation, but it must not hang.
type latencyMonitor struct {
	mu         sync.Mutex
	maxLatency time.Duration
	slowestOp  string
}

// recordOp records an operation that has just finished.
func (s *latencyMonitor) recordOp(op string, startTime time.Time) {
	now := time.Now()
	latency := now.Sub(startTime)
	if latency > slowThreshold { // Look up stalls only for slow operations
		latency -= stallTime(startTime, now)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if latency > s.maxLatency {
		s.maxLatency, s.slowestOp = latency, op
	}
}

func (s *latencyMonitor) checkMaxLatency(t testing.TB) {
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
func (c *cluster) startLatencyProbes(endpoints []string, done <-chan struct{}) (check func()) {
	var s latencyMonitor
	var wg sync.WaitGroup
	for i, endpoint := range endpoints {
		wg.Go(func() {
			server := &process{addr: endpoint}
			var conn *rawConn
			for n := 0; ; n++ {
				if conn == nil {
					conn, _ = dial(server) // The node may be down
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
		c.t.Helper()
		wg.Wait()
		s.checkMaxLatency(c.t)
	}
}

// probeLatency times one operation and reports whether it received any reply.
func (conn *rawConn) probeLatency(s *latencyMonitor, key string, write bool) bool {
	request := "mg " + key + "\r\n"
	if write {
		request = "ms " + key + " 1\r\nx\r\n"
	}
	startTime := time.Now()
	err := conn.SetDeadline(startTime.Add(waitTimeout))
	if err == nil {
		_, err = conn.Write([]byte(request))
	}
	if err == nil {
		_, err = conn.readReply()
	}
	s.recordOp(fmt.Sprintf("%q at %v", request, conn.RemoteAddr()), startTime)
	return err == nil
}
