package slowness

import (
	"cmp"
	"slices"

	"unkai"
)

const (
	// starvedLag is the average scheduling delay from which a process reports a lack of CPU time.
	starvedLag Millis = 15
	// minAccusers is the number of peers that must find a node slow before it agrees. One alone may
	// have the fault itself.
	minAccusers = 2
)

// Detector holds one process's evidence. It is not safe for concurrent use.
type Detector struct {
	self       unkai.NodeID
	now        Millis
	peers      []peerState // Sorted by ID
	disk       gauge
	diskDelay  Millis
	peakLag    Millis
	averageLag Millis
	load       Load
	verdict    Verdict // On this node
	isCutOff   bool    // All peers appear stalled, so the fault is local
	changedAt  Millis  // Of verdict or load
}

// NewDetector returns the detector of a node or gateway.
func NewDetector(self unkai.NodeID) *Detector {
	return &Detector{self: self, diskDelay: NoDisk, changedAt: longAgo}
}

// Input holds the measurements for one step.
type Input struct {
	Now   Millis
	Lag   Millis // How late this step started
	Disk  Millis // The latency of the current or latest disk operation, or NoDisk
	Load  Load
	Peers []Peer // The other members, sorted by ID
}

// Step updates the verdicts, and returns the measurements to take next.
func (d *Detector) Step(in Input) Plan {
	elapsed := in.Now - d.now
	d.now = in.Now
	d.diskDelay = in.Disk
	d.disk.peak = decayPeak(d.disk.peak, in.Disk, elapsed)
	d.peakLag = decayPeak(d.peakLag, in.Lag, elapsed)
	d.averageLag = (7*d.averageLag + min(in.Lag, stallDelay)) / 8
	d.syncPeers(in.Peers)
	for i := range d.peers {
		d.peers[i].observe(d.now, elapsed, in.Peers[i])
	}

	d.disk.update(elapsed, in.Disk, d.findDiskReference())
	for i := range d.peers {
		if p := &d.peers[i]; p.isUp {
			p.gauge.update(elapsed, p.delay(), d.findPeerReference(p))
		}
	}
	if verdict := d.judgeSelf(); verdict != d.verdict || in.Load != d.load {
		d.verdict = verdict
		d.load = in.Load
		d.changedAt = d.now
	}
	return d.planProbes()
}

func (d *Detector) syncPeers(members []Peer) {
	isSame := len(members) == len(d.peers)
	for i := 0; isSame && i < len(members); i++ {
		isSame = members[i].ID == d.peers[i].id
	}
	if isSame {
		return
	}
	peers := make([]peerState, len(members))
	for i, m := range members {
		peers[i] = newPeerState(m.ID, m.BootID)
		if old := d.findPeer(m.ID); old != nil {
			peers[i] = *old
		}
	}
	d.peers = peers
}

// findPeer returns nil unless id is another member.
func (d *Detector) findPeer(id unkai.NodeID) *peerState {
	i, ok := slices.BinarySearchFunc(d.peers, id, func(p peerState, id unkai.NodeID) int { return cmp.Compare(p.id, id) })
	if !ok {
		return nil
	}
	return &d.peers[i]
}

func (d *Detector) findDiskReference() Millis {
	if d.diskDelay <= MinDelay {
		return noReference
	}
	var others []Millis
	for i := range d.peers {
		if p := &d.peers[i]; p.isUp && p.report.Disk != NoDisk && d.now-p.reportedAt <= reportLifetime {
			others = append(others, p.report.Disk)
		}
	}
	return pickReference(others, d.peakLag)
}

func (d *Detector) findPeerReference(subject *peerState) Millis {
	if subject.delay() <= MinDelay {
		return noReference
	}
	var others []Millis
	for i := range d.peers {
		if p := &d.peers[i]; p != subject && p.isMeasured(d.now) {
			others = append(others, p.gauge.peak)
		}
	}
	return pickReference(others, d.peakLag)
}

// judgeSelf combines the state of this node's disk with what its peers report about it.
func (d *Detector) judgeSelf() Verdict {
	var accusers, stallReports, measured, stalled int
	for i := range d.peers {
		p := &d.peers[i]
		accusers += countIf(p.report.Receiver.IsSlow())
		stallReports += countIf(p.report.Receiver.Stalled)
		measured += countIf(p.isMeasured(d.now) || p.gauge.hasEvidence())
		stalled += countIf(p.measuredVerdict().Stalled && !p.report.Self.IsSlow())
	}
	d.isCutOff = stalled >= minAccusers && stalled == measured
	own := d.disk.verdict(Disk)
	if accusers < minAccusers && !d.isCutOff {
		return own
	}
	reported := Verdict{Cause: pickCause(d.isStarved()), Stalled: d.isCutOff || stallReports >= minAccusers}
	if d.isStarved() && d.diskDelay < 100*d.averageLag { // A lack of CPU time also delays commits
		return mergeVerdicts(reported, own)
	}
	return mergeVerdicts(own, reported)
}

func countIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

func (d *Detector) isStarved() bool { return d.averageLag >= starvedLag }

// Findings returns the nodes that are not healthy, which may include this one.
func (d *Detector) Findings() (out []Finding) {
	add := func(f Finding) {
		if f != (Finding{Node: f.Node}) {
			out = append(out, f)
		}
	}
	add(Finding{d.self, d.verdict, d.load})
	for i := range d.peers {
		if p := &d.peers[i]; !d.isCutOff && (p.isUp || p.hasReconnected) {
			add(Finding{p.id, mergeVerdicts(p.report.Self, p.measuredVerdict()), p.report.Load})
		}
	}
	return out
}

// Absentees returns the disconnected nodes that will be slow if they return now. Requests must avoid them
// from the first moment, which precedes the next step.
func (d *Detector) Absentees() (out []unkai.NodeID) {
	for i := range d.peers {
		if p := &d.peers[i]; p.lateBootID != 0 && !d.isCutOff {
			out = append(out, p.id)
		}
	}
	return out
}

// IsAvoided reports whether some node routes this node's keys to another coordinator.
func (d *Detector) IsAvoided() bool {
	for i := range d.peers {
		if d.peers[i].report.Receiver.IsSlow() {
			return true
		}
	}
	return d.verdict.IsSlow()
}

// ReportFor returns the report to send to a node or gateway.
func (d *Detector) ReportFor(to unkai.NodeID) Report {
	r := Report{Disk: d.disk.peak, Starved: d.isStarved(), Self: d.verdict, Load: d.load}
	if d.diskDelay == NoDisk {
		r.Disk = NoDisk
	}
	for i := range d.peers {
		switch p := &d.peers[i]; {
		case p.id == to && !d.isCutOff:
			r.Receiver = p.measuredVerdict()
		case p.gauge.score > 0:
			r.Suspect = p.id
		}
	}
	if d.disk.hasEvidence() {
		r.Suspect = d.self
	}
	return r
}

// RecordReport records the report in a probe or a response.
func (d *Detector) RecordReport(now Millis, from unkai.NodeID, r Report) {
	d.Suspect(now, r.Suspect)
	if p := d.findPeer(from); p != nil {
		p.report = r
		p.reportedAt = now
	}
}

// RecordResponse records that a peer has responded to a probe.
func (d *Detector) RecordResponse(now Millis, from unkai.NodeID, latency Millis) {
	if p := d.findPeer(from); p != nil {
		p.isWaiting = false
		p.waited = 0
		p.latency = latency
		p.respondedAt = now
	}
}
