package slownodes

import (
	"errors"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/slowness"
	"unkai/internal/peer"
)

const (
	// checkBytes exceeds an Ethernet frame, so that a health check fails on a link that drops large packets.
	checkBytes = 1600
	// checkTimeout exceeds stallDelay in package slowness, so that a health check can measure a stall.
	checkTimeout = 3 * time.Second
)

// healthCheck is a request in flight. It shares a connection with the clients' requests, and so
// waits in the same queues.
//
// The monitor checks a node that may be slow, and some others to compare it with. The request and the
// response each carry their sender's slowness.Report, so health checks also spread the findings.
type healthCheck struct {
	peer.Call
	monitor *Monitor
	to      kv.NodeID
	sentAt  time.Duration
}

// encodeReport returns this node's report for another node, padded with zeros to checkBytes.
func (m *Monitor) encodeReport(to kv.NodeID) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.detector.ReportFor(m.now().Milliseconds(), to).AppendTo(make([]byte, 0, checkBytes))
	return b[:max(len(b), checkBytes)]
}

func (m *Monitor) sendCheck(to kv.NodeID) {
	c := &healthCheck{monitor: m, to: to, sentAt: m.now()}
	c.Call = peer.Call{Kind: peer.MsgHealth, Body: m.encodeReport(to), Timeout: checkTimeout, Done: c}
	m.network.Call(to, &c.Call)
}

// CallDone records the response. A rejection still shows the node's latency.
// It ignores a timeout, because the detector already counts the wait for a response as delay.
func (c *healthCheck) CallDone(*peer.Call) {
	if c.Err != nil && !errors.As(c.Err, new(*peer.RemoteError)) {
		return
	}
	m, now := c.monitor, c.monitor.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.detector.RecordResponse(now.Milliseconds(), c.to, (now - c.sentAt).Milliseconds())
	if report, err := slowness.DecodeReport(c.Reply); err == nil {
		m.detector.RecordReport(now.Milliseconds(), c.to, report)
	}
}

// Serve implements peer.Handler for health checks.
func (m *Monitor) Serve(req *peer.Request) {
	report, err := slowness.DecodeReport(req.Body)
	if err != nil {
		req.RejectError(err)
		return
	}
	from := req.From
	if req.FromGateway { // A gateway chooses its own ID, and must not speak for a member
		from = 0
	}
	m.mu.Lock()
	m.detector.RecordReport(m.now().Milliseconds(), from, report)
	m.mu.Unlock()
	req.Respond(m.encodeReport(from))
	m.wakeIfIdle()
}
