package slowness

import "unkai/internal/core/kv"

const (
	// reportLifetime is how long a peer's report, and a measurement of the peer, remain valid.
	// It outlasts one lost health check.
	reportLifetime = 2 * pollInterval
	// maxDisconnect is how long the measurements outlive a connection. A link that drops large packets
	// breaks each new connection. After a longer time the node is down, not slow.
	maxDisconnect Millis = 1500
	// A node with very little CPU time loses its connections, and needs seconds to restore them. If it
	// had a score above 0 and returns within maxAbsence, it is slow with at least returnScore. Without new
	// evidence, that score drains to 0 in about a second, which ends the verdict.
	maxAbsence  Millis = 10_000
	returnScore Millis = 100
	// longAgo precedes every time that a Detector sees.
	longAgo Millis = -1 << 50
)

// Peer describes the connection to another node.
type Peer struct {
	BootID    uint64 // 0 if the node is unreachable
	RoundTrip Millis // Negative if unknown
	SameZone  bool
	Inactive  bool // The process is starting or stopping
}

// role holds the reasons for measuring a peer.
type role struct {
	isNeighbor       bool
	isSuspect        bool
	watchedUntil     Millis // A suspect without evidence is dropped then
	hasDelayedClient bool   // A request to the suspect was late, so this process may ask others to measure it
}

// peerState is what a Detector knows about one process of a peer.
type peerState struct {
	id kv.NodeID
	role
	bootID         uint64
	lateBootID     uint64 // Of a process that had a score above 0 when it disconnected; 0 once it is back
	isUp           bool   // Connected at the last step
	isServing      bool   // Neither starting nor stopping
	hasReconnected bool   // Since the first evidence; the peer is then reported as slow even while disconnected
	upAt           Millis // The last step at which it was connected
	distance       Millis // The part of a response time that is normal; negative if unknown
	gauge          gauge

	checkedAt     Millis
	respondedAt   Millis
	measuredSince Millis // The responses to earlier health checks do not count
	lacksNews     bool   // A Finding about some node's health has changed since the last health check
	isWaiting     bool   // A health check has been sent since the last response
	waited        Millis // How long the unanswered health check has been waiting
	latency       Millis // Of the last response

	report       Report
	reportedAt   Millis
	knowsVerdict bool // The report shows that the peer finds this node slow
}

func newPeerState(now Millis, id kv.NodeID, bootID uint64) peerState {
	return peerState{
		id:            id,
		bootID:        bootID,
		distance:      -1,
		measuredSince: now,
		checkedAt:     longAgo,
		respondedAt:   longAgo,
		report:        Report{Disk: NoDisk},
		reportedAt:    longAgo,
	}
}

// observe applies the state of the connection, and the passing of time.
func (p *peerState) observe(now, elapsed Millis, conn Peer) {
	// A peer that disconnects with a score above 0 counts as late, and is slow if it returns soon. That applies only
	// within a zone. After a partition between zones, each side would otherwise accuse the other's healthy nodes.
	if p.isUp && conn.BootID == 0 && conn.SameZone && p.gauge.score > 0 {
		p.lateBootID = p.bootID
	}
	if now-p.upAt > maxAbsence {
		p.lateBootID = 0
	}
	if conn.BootID != p.bootID && (conn.BootID != 0 || now-p.upAt > maxDisconnect) {
		p.reset(now, conn.BootID)
	}
	// An old report expires, except during a brief disconnect, when the verdict still needs it. A report can also
	// arrive from a peer that this process cannot reach. Starved outlives the report and still gives the verdict its
	// cause. The readers of Disk check the report's age themselves.
	if now-p.reportedAt > reportLifetime && conn.BootID == p.bootID {
		p.report = Report{Disk: p.report.Disk, Starved: p.report.Starved}
	}
	// The delays of a start or a graceful shutdown are no evidence.
	if isServing := !conn.Inactive && !p.report.Inactive; isServing != p.isServing {
		p.isServing = isServing
		p.forgetEvidence(now)
	}
	wasUp := p.isUp
	p.isUp = conn.BootID != 0
	if !p.isUp {
		return
	}
	if p.lateBootID == p.bootID {
		p.gauge.isSlow = true
		p.gauge.score = max(p.gauge.score, returnScore)
	}
	p.lateBootID = 0
	p.upAt = now
	p.hasReconnected = p.gauge.hasEvidence() && (p.hasReconnected || !wasUp)
	// The route between zones can change. Within a zone, a longer round trip is a fault.
	if conn.RoundTrip >= 0 && (!conn.SameZone || p.distance < 0 || conn.RoundTrip < p.distance) {
		p.distance = conn.RoundTrip
	}
	if p.isWaiting {
		p.waited += min(elapsed, MaxStep) // A pause of this process is no evidence
	}
	if now-p.respondedAt > reportLifetime {
		p.latency = 0
	}
	// The neighbors' peaks are the reference with which another peer's delay is compared.
	p.gauge.peak = decayPeak(p.gauge.peak, p.delay(), elapsed)
}

// reset forgets the measurements. A late process keeps its distance, which its slow responses would
// otherwise replace.
func (p *peerState) reset(now Millis, bootID uint64) {
	next := newPeerState(now, p.id, bootID)
	next.role = p.role
	if p.lateBootID != 0 && (bootID == 0 || bootID == p.lateBootID) {
		next.lateBootID = p.lateBootID
		next.upAt = p.upAt
		next.isServing = p.isServing
		next.distance = p.distance
	}
	*p = next
}

func (p *peerState) forgetEvidence(now Millis) {
	p.gauge = gauge{}
	p.lateBootID = 0
	p.hasReconnected = false
	p.measuredSince = now
	p.respondedAt = longAgo
	p.isWaiting = false
	p.waited = 0
	p.latency = 0
}

// delay returns the response time that distance and its jitter do not explain.
func (p *peerState) delay() Millis { return max(max(p.waited, p.latency)-2*max(p.distance, 0), 0) }

func (p *peerState) isMeasured(now Millis) bool {
	return p.isUp && (p.isWaiting || now-p.respondedAt <= reportLifetime)
}

// measuredVerdict returns the verdict from this process's own measurements.
func (p *peerState) measuredVerdict() Verdict { return p.gauge.verdict(pickCause(p.report.Starved)) }

func pickCause(isStarved bool) Cause {
	if isStarved {
		return CPU
	}
	return Link
}

// mergeVerdicts keeps the cause of the first verdict that has one.
func mergeVerdicts(a, b Verdict) Verdict {
	if !a.IsSlow() {
		return b
	}
	a.Stalled = a.Stalled || b.Stalled
	return a
}
