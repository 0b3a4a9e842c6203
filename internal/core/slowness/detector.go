package slowness

import (
	"slices"

	"unkai/internal/core/kv"
)

const (
	// minAccusers is the number of peers that must find a node slow before it agrees. One alone may
	// have the fault itself.
	minAccusers = 2
	// maxAccusers is the number of peers that keep measuring a node after it has agreed.
	// The others rely on its notice, so that a slow node does not get health checks from the whole cluster.
	maxAccusers = 4
)

// Detector holds one process's evidence. Its caller runs [Detector.Step] periodically, sends the health checks of the
// resulting [Plan], and records the responses and the peers' reports. It is not safe for concurrent use.
//
// Its memory and the work of a step do not depend on the size of the cluster. It measures a few
// neighbors and suspects, and knows the other nodes only from their notices.
type Detector struct {
	self     kv.NodeID
	describe func(kv.NodeID) Peer
	members  []kv.NodeID // Sorted; nil before the first step and after Stop
	now      Millis      // Of the last step
	steps    uint64

	peers       []*peerState // The neighbors and the suspects
	notices     noticeTable
	accusations []accusation // At most maxAccusers, and one per peer
	hint        kv.NodeID    // A peer that another process suspects, or 0
	budget      checkBudget

	cpu             cpuGauge
	busyUntil       Millis      // A request from the last CPU shortage may be in flight until then
	stalledBefore   []kv.NodeID // The members that have been stalled since before that shortage
	disk            gauge
	diskDelay       Millis // Input.Disk of the last step
	diskRequestedAt Millis // By a peer that needs a reference for its own disk
	diskEstimate    diskEstimate

	load      Load
	verdict   Verdict // On this node
	isCutOff  bool    // All peers appear stalled, so the fault is local
	hasNews   bool    // The verdict, the load or a notice has changed since the last step
	hasReport bool    // A report has arrived since the last step
}

// accusation records that a peer finds this node slow.
type accusation struct {
	from      kv.NodeID
	isStalled bool
	at        Millis
}

// NewDetector returns the detector of a node or gateway. describe returns the current state of a
// member, which may be this one. The detector does not call it before the first step.
func NewDetector(self kv.NodeID, describe func(kv.NodeID) Peer) *Detector {
	return &Detector{self: self, describe: describe, diskDelay: NoDisk, diskRequestedAt: longAgo}
}

// Input holds the measurements for one step.
type Input struct {
	Now            Millis
	RequestTimeout Millis
	Scheduling
	Disk     Millis      // The latency of the current or latest disk operation, or NoDisk
	Load     Load        // Whether this node is overloaded, or fails its clients' requests
	Members  []kv.NodeID // Sorted; the detector keeps the slice
	IsActive bool        // Clients have sent requests since the last step
	Late     []LateRequest
}

// LateRequest is a client's request for which a peer has needed unusually long.
type LateRequest struct {
	To      kv.NodeID
	Latency Millis
}

// Step updates the verdicts, and returns the measurements to take next.
func (d *Detector) Step(in Input) Plan {
	elapsed := in.Now - d.now
	d.now = in.Now
	d.steps++
	d.members = in.Members
	d.cpu.update(elapsed, in.Scheduling)
	if d.LacksCPU() || d.doMostPeersLackCPU() {
		d.busyUntil = d.now + in.RequestTimeout
	}
	d.budget.refill(elapsed, d.cpu.isStarved())
	d.diskDelay = in.Disk
	d.disk.peak = decayPeak(d.disk.peak, in.Disk, elapsed)
	d.accusations = slices.DeleteFunc(d.accusations, func(a accusation) bool { return d.now-a.at > reportLifetime })
	d.notices = slices.DeleteFunc(d.notices, func(n storedNotice) bool { return !d.isValid(n.toNotice(d.now)) })
	d.selectPeers(in.Late)
	for _, p := range d.peers {
		p.observe(d.now, elapsed, d.describe(p.id))
	}

	d.updateDiskEstimate(elapsed)
	diskSample := sample{delay: in.Disk, reference: d.findDiskReference(), noise: d.cpu.noise()}
	d.disk.update(elapsed, in.RequestTimeout, diskSample)
	for _, p := range d.peers {
		if p.isUp {
			p.gauge.update(elapsed, in.RequestTimeout, d.samplePeer(p))
		}
	}
	verdict, load := d.judgeSelf(), in.Load
	hasBacklog := verdict.Cause == Link && d.now < d.busyUntil // See BusyPeers
	load.Overloaded = load.Overloaded || hasBacklog
	if verdict != d.verdict || load != d.load {
		d.verdict = verdict
		d.load = load
		d.hasNews = true
	}
	d.updateStalledBefore()
	return d.planChecks(in.IsActive)
}

// updateStalledBefore lists the stalled members. During a CPU shortage, it only removes those that have recovered.
func (d *Detector) updateStalledBefore() {
	if d.now >= d.busyUntil {
		d.stalledBefore = append(d.stalledBefore[:0], d.self)
		for _, p := range d.peers {
			d.stalledBefore = append(d.stalledBefore, p.id)
		}
		for _, n := range d.notices {
			if n.Stalled {
				d.stalledBefore = append(d.stalledBefore, n.Node)
			}
		}
	}
	d.stalledBefore = slices.DeleteFunc(d.stalledBefore, func(id kv.NodeID) bool { return !d.verdictOn(id).Stalled })
}

// Stop makes the detector report that its process is stopping. No step may follow.
func (d *Detector) Stop() { d.members = nil }

func (d *Detector) isMember(id kv.NodeID) bool {
	_, ok := slices.BinarySearch(d.members, id)
	return ok
}

// isCurrent reports whether a version may come from the current process of another member.
func (d *Detector) isCurrent(id kv.NodeID, v Version) bool {
	return id != d.self && d.isMember(id) && v.matches(d.describe(id).BootID)
}

// isValid reports whether a notice still applies. That of an unreachable node ends early, so that the
// node does not return from a partition as slow.
func (d *Detector) isValid(n Notice) bool {
	isRecent := noticeLifetime-n.TTL <= reportLifetime
	return n.TTL > 0 && d.isCurrent(n.Node, n.Version) && (isRecent || d.describe(n.Node).BootID != 0)
}

// findDiskReference returns the neighbors' disk latency, with which this node compares its own.
func (d *Detector) findDiskReference() Millis {
	if d.diskDelay <= MinDelay {
		return noReference
	}
	var others []Millis
	for _, p := range d.peers {
		if p.isUp && p.isNeighbor && p.report.Disk != NoDisk && d.now-p.reportedAt <= reportLifetime {
			others = append(others, p.report.Disk)
		}
	}
	return pickReference(others)
}

// LacksCPU reports whether the goroutines of this process wait long for a CPU.
func (d *Detector) LacksCPU() bool { return d.cpu.estimateWait() > MinDelay }

// samplePeer returns the evidence against a peer. Only a suspect has any, so that late health checks cannot
// cause more health checks. A starved process cannot measure its peers.
//
// A peer that is starting or stopping (!isServing) gets no reference. The time that a peer waits for its own work
// (findOwnQueue) is noise. Earlier steps have counted a stale sample, so it does not extend the duration of a delay.
func (d *Detector) samplePeer(subject *peerState) sample {
	if !subject.isSuspect || d.cpu.isStarved() || subject.delay() <= MinDelay {
		return sample{}
	}
	var others, usages []int64
	for _, p := range d.peers {
		// Suspects are no random sample, so only neighbors serve for comparison.
		if subject.isServing && p != subject && p.isNeighbor && p.isMeasured(d.now) {
			others = append(others, p.gauge.peak)
			usages = append(usages, p.report.Usage)
		}
	}
	return sample{
		delay:     subject.delay(),
		reference: pickReference(others),
		noise:     max(d.cpu.noise(), findOwnQueue(&subject.report, pickReference(usages))),
		isStale:   !subject.isWaiting && d.now-subject.respondedAt > MaxStep,
	}
}

// judgeSelf combines the state of this node's disk with what its peers report about it.
func (d *Detector) judgeSelf() Verdict {
	var stallReports, responsive, unresponsive, stalled int
	for _, a := range d.accusations {
		stallReports += countIf(a.isStalled)
	}
	for _, p := range d.peers {
		isStalled := p.measuredVerdict().Stalled
		isOverdue := !p.isSuspect && p.delay() >= stallDelay
		if (isStalled || isOverdue) && !d.notices.lookUp(p.id).IsSlow() {
			unresponsive++
			stalled += countIf(isStalled)
		} else if p.isMeasured(d.now) || p.gauge.hasEvidence() {
			responsive++
		}
	}
	d.isCutOff = stalled > 0 && unresponsive >= minAccusers && responsive == 0
	own := d.disk.verdict(Disk)
	if len(d.accusations) < minAccusers && !d.isCutOff {
		return own
	}
	reported := Verdict{Cause: pickCause(d.cpu.isStarved()), Stalled: d.isCutOff || stallReports >= minAccusers}
	// If both verdicts have a cause, mergeVerdicts keeps that of its first argument. A lack of CPU time also delays
	// commits, so it takes precedence unless the disk delay is far higher. starvation is the average scheduling lag,
	// in milliseconds, that the work of this process does not explain.
	if d.cpu.isStarved() && d.diskDelay < 100*d.cpu.starvation {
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

// Findings returns the nodes that are slow or report a [Load]. This node is first, and the others are sorted by ID.
func (d *Detector) Findings() (out []Finding) {
	if own := (Finding{d.self, d.verdict, d.load}); !own.isHealthy() {
		out = append(out, own)
	}
	if d.isCutOff {
		return out
	}
	var ids []kv.NodeID
	for _, n := range d.notices {
		ids = append(ids, n.Node)
	}
	for _, p := range d.peers {
		if p.measuredVerdict().IsSlow() {
			ids = append(ids, p.id)
		}
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		f := d.notices.lookUp(id)
		isListed := d.describe(id).BootID != 0
		if p := d.findPeer(id); p != nil {
			f.Verdict = mergeVerdicts(f.Verdict, p.measuredVerdict())
			isListed = p.isUp || p.hasReconnected // A peer with a flapping connection stays listed
		}
		if isListed && !f.isHealthy() {
			out = append(out, f)
		}
	}
	return out
}

// Absentees returns the disconnected nodes that will be slow if they return now. Requests must avoid them
// from the first moment, which precedes the next step. lateBootID marks a process in this zone that was late when
// it disconnected.
func (d *Detector) Absentees() (out []kv.NodeID) {
	for _, p := range d.peers {
		if p.lateBootID != 0 && !d.isCutOff {
			out = append(out, p.id)
		}
	}
	return out
}

// BusyPeers returns the members whose delays may be due to load alone. Such a node can be slow without a fault. Writes
// do not wait for it while the other replicas form a quorum, so they pile up on its connection and delay the health
// checks.
//
// During a CPU shortage, and for one request timeout after it, all members are busy, because the shortage can look like
// any fault, even like a hung disk. It does not excuse a member that was already stalled, or one that is halted.
//
// At other times, a stalled node is not busy. A measured peer is busy if it reports a long wait for a CPU, unless it
// is halted, or both starved and slow. Any other peer is busy if its notice shows a backlog: it has the cause Link, and
// is overloaded. The result is sorted.
func (d *Detector) BusyPeers() (out []kv.NodeID) {
	if d.now < d.busyUntil {
		hasFault := func(id kv.NodeID) bool { return slices.Contains(d.stalledBefore, id) || d.isHalted(id) }
		return slices.DeleteFunc(slices.Clone(d.members), hasFault)
	}
	for _, p := range d.peers {
		hasCPUFault := (p.report.Starved && d.verdictOn(p.id).IsSlow()) || d.isHalted(p.id)
		if p.isUp && p.report.Wait > MinDelay && !hasCPUFault {
			out = append(out, p.id)
		}
	}
	for _, n := range d.notices {
		if n.Cause == Link && n.Overloaded && d.findPeer(n.Node) == nil {
			out = append(out, n.Node)
		}
	}
	slices.Sort(out)
	return slices.DeleteFunc(out, func(id kv.NodeID) bool { return d.verdictOn(id).Stalled })
}

// isHalted reports whether a measured peer is slow, and gets almost no CPU time although it waits for some. Load cannot
// explain that, because a shortage that the nodes share gives them similar amounts.
func (d *Detector) isHalted(id kv.NodeID) bool {
	subject := d.findPeer(id)
	if subject == nil || !d.verdictOn(id).IsSlow() {
		return false
	}
	usages := []int64{d.cpu.usage}
	for _, p := range d.peers {
		if p != subject && d.now-p.reportedAt <= reportLifetime {
			usages = append(usages, p.report.Usage)
		}
	}
	wantsCPU := subject.report.Starved || subject.report.Wait > MinDelay
	return wantsCPU && subject.report.Usage < min(minBusyUsage, pickReference(usages)/2)
}

// verdictOn combines a member's notice with this process's measurements.
func (d *Detector) verdictOn(id kv.NodeID) Verdict {
	if id == d.self {
		return d.verdict
	}
	verdict := d.notices.lookUp(id).Verdict
	if p := d.findPeer(id); p != nil {
		return mergeVerdicts(verdict, p.measuredVerdict())
	}
	return verdict
}

// doMostPeersLackCPU reports a CPU shortage that this process may not notice, because it only waits for responses.
func (d *Detector) doMostPeersLackCPU() bool {
	var reports, waiting int
	for _, p := range d.peers {
		if d.now-p.reportedAt <= reportLifetime {
			reports++
			waiting += countIf(p.report.Wait > MinDelay)
		}
	}
	return waiting >= minAccusers && 2*waiting > reports
}

// Awareness lists the measured peers by whether they find this node slow, according to their reports.
type Awareness struct{ Aware, Unaware []kv.NodeID }

// Includes reports whether a peer finds this node slow. A peer that is not measured counts once any other does,
// because that one relays this node's notice.
func (a Awareness) Includes(id kv.NodeID) bool {
	return len(a.Aware) > 0 && !slices.Contains(a.Unaware, id)
}

// Awareness returns which peers share this node's verdict that it is slow. It is empty without such a verdict.
func (d *Detector) Awareness() (a Awareness) {
	for _, p := range d.peers {
		hasConfirmed := p.knowsVerdict && d.now-p.reportedAt <= reportLifetime
		switch {
		case !p.isUp || !d.verdict.IsSlow():
		case hasConfirmed || d.findAccusation(p.id) >= 0:
			a.Aware = append(a.Aware, p.id)
		default:
			a.Unaware = append(a.Unaware, p.id)
		}
	}
	return a
}

// IsAvoided reports whether some node routes this node's keys to another coordinator.
func (d *Detector) IsAvoided() bool { return len(d.accusations) > 0 || d.verdict.IsSlow() }

func (d *Detector) findAccusation(from kv.NodeID) int {
	return slices.IndexFunc(d.accusations, func(a accusation) bool { return a.from == from })
}

// ReportFor returns the report to send to a node or gateway.
func (d *Detector) ReportFor(now Millis, to kv.NodeID) Report {
	if d.members == nil {
		return Report{Disk: NoDisk, Inactive: true}
	}
	r := Report{
		Disk:      d.disk.peak,
		Queue:     d.cpu.peakQueue,
		Wait:      d.cpu.estimateWait(),
		Usage:     d.cpu.usage,
		Starved:   d.cpu.isStarved(),
		Confirmed: len(d.accusations) == maxAccusers && d.findAccusation(to) < 0,
		Self:      d.verdict,
		Load:      d.load,
		Version:   Version{d.describe(d.self).BootID, d.steps},
		Notices:   d.notices.listForRelay(now),
	}
	if d.diskDelay == NoDisk {
		r.Disk = NoDisk
	}
	for _, p := range d.peers {
		switch {
		case p.id == to && !d.isCutOff:
			// The peer may have restarted since the last step. The verdict on its old process then does not apply.
			if (Version{BootID: p.bootID}).matches(d.describe(to).BootID) {
				r.Receiver = p.measuredVerdict()
			}
		case p.gauge.score > 0 && p.hasDelayedClient && !d.notices.lookUp(p.id).IsSlow():
			r.Suspect = p.id
		}
	}
	if d.disk.hasEvidence() {
		r.Suspect = d.self // Makes the receiver check its own disk, as a reference for this one
	}
	return r
}

// RecordReport records the report in a health check or a response. from is 0 for a gateway.
func (d *Detector) RecordReport(now Millis, from kv.NodeID, r Report) {
	d.hasReport = true
	if r.Suspect != 0 && r.Suspect != from {
		d.hint = r.Suspect
	}
	if !d.isCurrent(from, r.Version) {
		return
	}
	if r.Suspect == from {
		d.diskRequestedAt = now
	}
	if !r.Inactive {
		d.recordNotice(now, Notice{Finding{from, r.Self, r.Load}, r.Version, noticeLifetime})
	}
	for _, n := range r.Notices {
		d.recordNotice(now, n)
	}
	if i := d.findAccusation(from); i >= 0 {
		d.accusations = slices.Delete(d.accusations, i, i+1)
	}
	if r.Receiver.IsSlow() && len(d.accusations) < maxAccusers {
		d.accusations = append(d.accusations, accusation{from, r.Receiver.Stalled, now})
	}
	if p := d.findPeer(from); p != nil {
		p.report = r
		p.report.Notices = nil
		p.reportedAt = now
		p.knowsVerdict = r.Receiver.IsSlow() || slices.ContainsFunc(r.Notices, d.isOwnSlowNotice)
	}
}

func (d *Detector) isOwnSlowNotice(n Notice) bool {
	return n.Node == d.self && n.IsSlow() && n.matches(d.describe(d.self).BootID)
}

func (d *Detector) recordNotice(now Millis, n Notice) {
	if d.isValid(n) && d.notices.add(now, n) {
		d.hasNews = true
	}
}

// RecordResponse records that a peer has responded to a health check.
func (d *Detector) RecordResponse(now Millis, from kv.NodeID, latency Millis) {
	if p := d.findPeer(from); p != nil && now-latency >= p.measuredSince {
		p.isWaiting = false
		p.waited = 0
		p.latency = latency
		p.respondedAt = now
	}
}
