package slownodes

import (
	"errors"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/slowness"
	"unkai/internal/peer"
)

const (
	// probeBytes exceeds an Ethernet frame, so that a probe fails on a link that drops large packets.
	probeBytes = 1600
	// probeTimeout exceeds stallDelay in package slowness, so that a probe can measure a stall.
	probeTimeout = 3 * time.Second
)

// probe is a health request in flight. It shares a connection with the clients' requests, and so
// waits in the same queues.
//
// The monitor probes a node that may be slow, and some others to compare it with. The request and the
// response each carry their sender's slowness.Report, so probes also spread the findings.
type probe struct {
	peer.Call
	monitor *Monitor
	to      kv.NodeID
	sentAt  time.Duration
}

// encodeReport returns this node's report for another node, padded with zeros to probeBytes.
func (m *Monitor) encodeReport(to kv.NodeID) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.detector.ReportFor(m.now().Milliseconds(), to).AppendTo(make([]byte, 0, probeBytes))
	return b[:max(len(b), probeBytes)]
}

func (m *Monitor) sendProbe(to kv.NodeID) {
	p := &probe{monitor: m, to: to, sentAt: m.now()}
	p.Call = peer.Call{Kind: peer.MsgHealth, Body: m.encodeReport(to), Timeout: probeTimeout, Done: p}
	m.network.Call(to, &p.Call)
}

// CallDone records the response. A rejection still shows the node's latency.
// It ignores a timeout, because the detector already counts the wait for a response as delay.
func (p *probe) CallDone(*peer.Call) {
	if p.Err != nil && !errors.As(p.Err, new(*peer.RemoteError)) {
		return
	}
	m, now := p.monitor, p.monitor.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.detector.RecordResponse(now.Milliseconds(), p.to, (now - p.sentAt).Milliseconds())
	if report, err := slowness.DecodeReport(p.Reply); err == nil {
		m.detector.RecordReport(now.Milliseconds(), p.to, report)
	}
}

// Serve implements peer.Handler for probes.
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
