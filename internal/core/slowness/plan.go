package slowness

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// These are the times between two health checks of a peer. The more a verdict depends on a peer, the more often a
// Detector checks it. The nodes of a healthy cluster send no health check.
// watchInterval follows a suspect or a slow node. relaxedInterval repeats reports and notices before they
// expire. pollInterval lets an active gateway fetch notices.
const (
	everyStep       Millis = 0
	watchInterval   Millis = 250
	relaxedInterval Millis = 750
	pollInterval    Millis = 1000
	never           Millis = 1 << 60
)

// A process sends at most checkRate health checks per second, after a burst of as many. A starved process
// sends fewer, so that health checks do not prolong a CPU shortage.
// A health check above the limit waits for a later step.
const (
	checkRate        = 60
	starvedCheckRate = 4
)

// checkBudget is a token bucket. The zero value is full.
type checkBudget struct {
	spent int64 // In thousandths of a health check
}

func (b *checkBudget) refill(elapsed Millis, isStarved bool) {
	rate := int64(checkRate)
	if isStarved {
		rate = starvedCheckRate
	}
	b.spent = max(b.spent-rate*elapsed, (checkRate-rate)*1000) // At most rate health checks are left for a burst
}

// take returns how many of the wanted health checks may be sent.
func (b *checkBudget) take(wanted int) int {
	n := min(int64(wanted), (checkRate*1000-b.spent)/1000)
	b.spent += n * 1000
	return int(n)
}

// Plan lists the measurements that a step asks for.
type Plan struct {
	Checks      []kv.NodeID
	MeasureDisk bool // Write to the local disk, unless requests do
	IsUrgent    bool // The next step should follow soon
	// Distance is the longest normal round trip to a neighbor or suspect.
	Distance Millis
}

// findCheckInterval returns how often to check a peer.
func (d *Detector) findCheckInterval(p *peerState, neighborInterval Millis) Millis {
	interval := never
	switch {
	case p.isWaiting: // The peer has not responded since the last health check
		return watchInterval
	case p.isNeighbor && p.lacksNews: // A finding has changed since the last health check
		return everyStep
	case !p.isSuspect:
	case d.notices.lookUp(p.id).IsSlow():
		return watchInterval
	case p.gauge.hasEvidence(), p.report.Suspect == p.id: // A peer names itself if its disk may be slow
		return everyStep
	default:
		interval = watchInterval
	}
	if p.isNeighbor {
		return min(interval, neighborInterval)
	}
	return interval
}

// findNeighborInterval returns how often the comparisons and the notices require a health check of each neighbor.
func (d *Detector) findNeighborInterval(isActive bool) Millis {
	interval := never
	require := func(condition bool, limit Millis) {
		if condition {
			interval = min(interval, limit)
		}
	}
	requireReference := func(g *gauge) {
		require(g.isSlow, watchInterval)
		require(!g.isSlow && g.hasEvidence(), everyStep)
	}
	requireReference(&d.disk)
	// A disk delay that waiting for a CPU does not explain needs the neighbors' disks as a reference.
	require(d.diskDelay > max(MinDelay, outlierFactor*d.cpu.noise()), relaxedInterval)
	for _, p := range d.peers {
		if p.isUp && p.isSuspect {
			requireReference(&p.gauge)
			require(p.delay() > MinDelay, watchInterval)
		}
	}
	// A node that is slow, or whose Load shows a problem such as an overload, sends health checks to spread its notice.
	// So does a node that a peer accuses of being slow, because its responses may be too late to report the cause.
	require(len(d.accusations) > 0 || d.verdict.IsSlow() || d.load != Load{}, relaxedInterval)
	isGateway := !d.isMember(d.self)
	require(isGateway && isActive, pollInterval) // Nodes cannot call a gateway
	for _, n := range d.notices {
		require(!n.isHealthy(), relaxedInterval)
		require(isGateway && n.IsSlow(), watchInterval)
	}
	return interval
}

// planChecks ends a step. It selects the health checks that are due, longest overdue first, as far as the budget
// allows. isActive means that clients have sent requests since the last step.
func (d *Detector) planChecks(isActive bool) Plan {
	neighborInterval := d.findNeighborInterval(isActive)
	plan := Plan{
		// diskRequestedAt is when a peer last needed this disk as a reference for its own.
		MeasureDisk: d.disk.hasEvidence() || d.now-d.diskRequestedAt <= relaxedInterval,
		IsUrgent:    d.disk.hasEvidence() || d.hasReport || len(d.notices) > 0 || d.verdict.IsSlow(),
	}
	type dueCheck struct {
		to *peerState
		at Millis
	}
	var due []dueCheck
	for _, p := range d.peers {
		if d.hasNews && d.isMember(d.self) {
			p.lacksNews = true
		}
		// Steps stay short even while a suspect is down. If it returns, its gauge drains by the time since the last
		// step, so one long step could erase the evidence against it.
		plan.IsUrgent = plan.IsUrgent || p.isSuspect
		if !p.isUp {
			continue
		}
		plan.Distance = max(plan.Distance, p.distance)
		if at := p.checkedAt + d.findCheckInterval(p, neighborInterval); at <= d.now {
			due = append(due, dueCheck{p, at})
			plan.IsUrgent = true
		}
	}
	d.hasNews = false
	d.hasReport = false
	slices.SortStableFunc(due, func(a, b dueCheck) int { return cmp.Compare(a.at, b.at) })
	for _, check := range due[:d.budget.take(len(due))] {
		check.to.checkedAt = d.now
		check.to.isWaiting = true
		check.to.lacksNews = false
		plan.Checks = append(plan.Checks, check.to.id)
	}
	return plan
}
