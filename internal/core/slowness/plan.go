package slowness

import (
	"cmp"
	"slices"

	"unkai"
)

// The times between two probes of a peer. A peer that nothing is suspected of gets no probe.
const (
	everyStep       Millis = 0
	watchInterval   Millis = 250
	relaxedInterval Millis = 750
	never           Millis = 1 << 60
)

const (
	// numReferences is the number of unsuspected peers that a process measures for comparison.
	numReferences = 3
	// maxProbesPerStep limits the cost in a large cluster.
	maxProbesPerStep = 32
)

// Plan lists the measurements that a step asks for.
type Plan struct {
	Probes    []unkai.NodeID
	ProbeDisk bool // Write to the local disk, unless requests do
	IsUrgent  bool // There is evidence, so the next step should follow soon
	// Distance is the longest normal round trip to a peer.
	Distance Millis
}

// Suspect requests a probe of a peer, for example because a request to it is late.
func (d *Detector) Suspect(now Millis, id unkai.NodeID) {
	if p := d.findPeer(id); p != nil {
		p.watchedUntil = now + watchInterval
	}
}

// probeInterval returns how often a peer must be probed for its own sake.
func (p *peerState) probeInterval(now Millis) Millis {
	switch {
	case p.report.Self.IsSlow():
		return watchInterval
	case p.gauge.hasEvidence(), p.report.Suspect == p.id:
		return everyStep
	case p.isWaiting, now < p.watchedUntil:
		return watchInterval
	}
	return never
}

// findReferenceInterval returns how often to probe the peers that serve for comparison.
func (d *Detector) findReferenceInterval() Millis {
	interval := never
	require := func(g *gauge) {
		if g.isSlow {
			interval = min(interval, watchInterval)
		} else if g.hasEvidence() {
			interval = everyStep
		}
	}
	if d.diskDelay > MinDelay || d.isStarved() { // The responses of a starved node may be too late to report that
		interval = relaxedInterval
	}
	require(&d.disk)
	for i := range d.peers {
		if p := &d.peers[i]; p.isUp {
			if require(&p.gauge); p.delay() > MinDelay && p.probeInterval(d.now) != never {
				interval = min(interval, watchInterval)
			}
		}
	}
	return interval
}

func (d *Detector) planProbes() Plan {
	plan := Plan{ProbeDisk: d.disk.hasEvidence(), IsUrgent: d.disk.hasEvidence()}
	referenceInterval, references := d.findReferenceInterval(), 0
	hasProblem := d.verdict.IsSlow() || d.load != Load{}
	var due []*peerState
	for i := range d.peers {
		p := &d.peers[(uint64(i)+uint64(d.self)>>1)%uint64(len(d.peers))] // Processes choose different references
		// One long step would drain the score of a late node that returns.
		plan.IsUrgent = plan.IsUrgent || p.gauge.hasEvidence() || p.lateBootID != 0
		if !p.isUp {
			continue
		}
		plan.Distance = max(plan.Distance, p.distance)
		plan.ProbeDisk = plan.ProbeDisk || p.report.Suspect == p.id // The peer needs a current reference
		interval := p.probeInterval(d.now)
		plan.IsUrgent = plan.IsUrgent || interval != never || hasProblem
		if !p.gauge.hasEvidence() && references < numReferences {
			references++
			interval = min(interval, referenceInterval)
		}
		if hasProblem {
			interval = min(interval, relaxedInterval)
		}
		if p.isWaiting {
			interval = watchInterval
		}
		if d.now-p.probedAt >= interval || p.probedAt < d.changedAt && d.now-d.changedAt < reportLifetime {
			due = append(due, p)
		}
	}
	slices.SortStableFunc(due, func(a, b *peerState) int { return cmp.Compare(a.probedAt, b.probedAt) })
	for _, p := range due[:min(len(due), maxProbesPerStep)] {
		p.probedAt = d.now
		p.isWaiting = true
		plan.Probes = append(plan.Probes, p.id)
		plan.IsUrgent = true
	}
	return plan
}
