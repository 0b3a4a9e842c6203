package status

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/health/finding"
)

const (
	// A gateway is missing once no node has had a report for missingAfter. That spans two reports in a large cluster,
	// and an ordinary restart.
	missingAfter = 2*gatewaylink.MaxReportInterval + 2*time.Second
	// From doubtAfter on, a node asks its peers whether they have later reports.
	doubtAfter = missingAfter / 2
	// A node cannot tell a gateway that should run from one that is no longer needed. After missingProblemTime, a
	// stopped gateway therefore leaves the status, and a lost one becomes a warning until rosterTTL.
	missingProblemTime = time.Hour
	rosterTTL          = 24 * time.Hour
	// stoppedLabel marks the target of a stopped gateway. Prometheus adds it to the series "up".
	stoppedLabel = "stopped"
)

// gatewayRoster remembers the gateways that should be running. A gateway leaves it when another process takes its host
// and address, when an operator removes it, when it shuts down with --ephemeral, or after a time. Nodes merge each
// other's rosters, so they agree on a gateway that reaches only some of them, and the roster outlasts a rolling
// restart. The zero value is ready to use.
type gatewayRoster struct {
	mu   sync.Mutex
	byID map[kv.NodeID]*knownGateway
}

// knownGateway is one process in a gatewayRoster.
type knownGateway struct {
	Host   string `json:"host"`
	Listen string `json:"listen"`
	Target string `json:"target,omitempty"` // For Prometheus
	// IP is the address from which it connects to this node.
	IP string `json:"ip,omitempty"`
	// HasStopped means that it has shut down gracefully, or that IsRemoved is set.
	HasStopped bool `json:"stopped,omitempty"`
	// IsEphemeral means that it is not expected to return after a graceful shutdown.
	IsEphemeral bool `json:"ephemeral,omitempty"`
	// IsRemoved entries remain, so that the roster of a peer that has missed the removal cannot bring them back.
	IsRemoved bool `json:"removed,omitempty"`
	// Age replaces heardAt between nodes, whose clocks may differ.
	Age time.Duration `json:"age"`

	heardAt  time.Time // Of its last report to any node
	seenAt   time.Time // Of its last report to this node; at first, that to the peer which has listed it
	isDirect bool      // It has reported to this process
}

func (g *knownGateway) subject() api.Subject { return api.GatewaySubject(g.Host, g.Listen) }

// reportsOnlyElsewhere reports whether other nodes have had reports that this one has missed.
func (g *knownGateway) reportsOnlyElsewhere() bool {
	return !g.HasStopped && time.Since(g.seenAt) >= missingAfter && g.heardAt.Sub(g.seenAt) >= doubtAfter
}

// record notes a report. findAddress returns the gateway's IP address, and is called once for each gateway.
func (r *gatewayRoster) record(id kv.NodeID, report *api.GatewayReport, findAddress func() string) {
	now := time.Now()
	r.mu.Lock()
	g := r.byID[id]
	isKnown := g != nil && g.isDirect
	if isKnown {
		g.seenAt, g.heardAt = now, now
		g.HasStopped, g.IsRemoved = report.Stopping, false
	}
	r.mu.Unlock()
	if isKnown {
		return
	}
	g = &knownGateway{Host: limitText(report.Host), Listen: limitText(report.Listen), HasStopped: report.Stopping}
	g.IP = findAddress()
	if report.Process != nil {
		g.Target = resolveTarget(limitText(report.Process.Metrics), g.IP)
	}
	g.IsEphemeral = report.Ephemeral
	g.seenAt, g.heardAt, g.isDirect = now, now, true
	r.mu.Lock()
	defer r.mu.Unlock()
	r.add(id, g)
}

// add inserts a gateway. At maxGateways, it first drops the processes that have stopped or were replaced, and ignores
// the gateway if the roster is still full. r.mu must be held.
func (r *gatewayRoster) add(id kv.NodeID, g *knownGateway) {
	if len(r.byID) >= maxGateways {
		latest := r.findLatest()
		maps.DeleteFunc(r.byID, func(id kv.NodeID, g *knownGateway) bool {
			return g.HasStopped || latest[g.subject()] != id
		})
	}
	if r.byID == nil {
		r.byID = map[kv.NodeID]*knownGateway{}
	}
	if len(r.byID) < maxGateways {
		r.byID[id] = g
	}
}

// findLatest returns the process that has reported last from each host and address. r.mu must be held.
func (r *gatewayRoster) findLatest() map[api.Subject]kv.NodeID {
	latest := map[api.Subject]kv.NodeID{}
	for id, g := range r.byID {
		other, isTaken := latest[g.subject()]
		if !isTaken || cmp.Or(g.heardAt.Compare(r.byID[other].heardAt), cmp.Compare(id, other)) > 0 {
			latest[g.subject()] = id
		}
	}
	return latest
}

// findLastHeard returns the gateway that has reported last, or 0. r.mu must be held.
func (r *gatewayRoster) findLastHeard() (last kv.NodeID) {
	for id, g := range r.byID {
		if last == 0 || cmp.Or(g.heardAt.Compare(r.byID[last].heardAt), cmp.Compare(id, last)) > 0 {
			last = id
		}
	}
	return last
}

// export returns a copy of the roster, after it has dropped the expired entries.
func (r *gatewayRoster) export() map[kv.NodeID]knownGateway {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byID, func(_ kv.NodeID, g *knownGateway) bool { return time.Since(g.heardAt) > rosterTTL })
	out := make(map[kv.NodeID]knownGateway, len(r.byID))
	for id, g := range r.byID {
		g.Age = time.Since(g.heardAt)
		out[id] = *g
	}
	return out
}

// merge adopts the gateways, reports, shutdowns and removals that this node has missed.
func (r *gatewayRoster) merge(other map[kv.NodeID]knownGateway) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, g := range other {
		g.heardAt = time.Now().Add(-g.Age)
		if own := r.byID[id]; own != nil {
			own.merge(&g)
			continue
		}
		g.seenAt = g.heardAt
		r.add(id, &g)
	}
}

// merge applies a peer's entry. If one entry has a clearly later report, its flags apply, so a gateway that reports
// again undoes its removal. Two entries of about the same age may describe the same report, so a shutdown or removal in
// either one is kept.
func (g *knownGateway) merge(other *knownGateway) {
	lead := other.heardAt.Sub(g.heardAt)
	switch {
	case lead >= doubtAfter:
		g.HasStopped, g.IsRemoved = other.HasStopped, other.IsRemoved
	case lead > -doubtAfter:
		g.HasStopped, g.IsRemoved = g.HasStopped || other.HasStopped, g.IsRemoved || other.IsRemoved
	}
	g.IsEphemeral = g.IsEphemeral || other.IsEphemeral
	if lead > 0 {
		g.heardAt = other.heardAt
	}
}

// expectedGateway is a gateway that the status lists.
type expectedGateway struct {
	id kv.NodeID
	knownGateway
}

// listExpected returns the latest process at each host and address, unless it was removed or has stopped long ago.
// An ephemeral gateway that has stopped remains only until another one reports, because its replacement may be unable
// to start. The running ones come first.
func (r *gatewayRoster) listExpected() (out []expectedGateway) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.findLastHeard()
	for _, id := range r.findLatest() {
		g := *r.byID[id]
		g.Age = time.Since(g.heardAt)
		hasExpired := g.Age > rosterTTL || (g.HasStopped && g.Age >= missingProblemTime)
		hasLeft := g.HasStopped && g.IsEphemeral && id != last
		if !g.IsRemoved && !hasExpired && !hasLeft {
			out = append(out, expectedGateway{id, g})
		}
	}
	slices.SortFunc(out, func(a, b expectedGateway) int {
		switch {
		case a.HasStopped == b.HasStopped:
			return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Listen, b.Listen))
		case a.HasStopped:
			return 1
		}
		return -1
	})
	return out
}

// listDisconnected returns the expected gateways that are not among the connected ones.
func (r *gatewayRoster) listDisconnected(connected map[kv.NodeID]string) (out []api.DisconnectedGateway) {
	for _, g := range r.listExpected() {
		if _, isConnected := connected[g.id]; !isConnected {
			age := g.Age.Round(time.Second).Seconds()
			out = append(out, api.DisconnectedGateway{
				Host: g.Host, Listen: g.Listen, HasStopped: g.HasStopped, SecondsAgo: age,
			})
		}
	}
	return out
}

// remove applies an operator's removal.
func (r *gatewayRoster) remove(ids []kv.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if g := r.byID[id]; g != nil {
			g.HasStopped, g.IsRemoved = true, true
		}
	}
}

// listProbed returns the gateways that must confirm a restart, with their names. It omits those that no longer report
// to this node, even if a connection still seems open, because they could not receive the request.
func (r *gatewayRoster) listProbed(connected map[kv.NodeID]string) map[kv.NodeID]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	out, latest := map[kv.NodeID]string{}, r.findLatest()
	for id, g := range r.byID {
		_, isConnected := connected[id]
		isReplaced := !isConnected && latest[g.subject()] != id
		if !g.HasStopped && !isReplaced && time.Since(g.seenAt) < missingAfter {
			out[id] = g.subject().String()
		}
	}
	return out
}

// listFindings returns the findings about the gateways that do not report to this node. grace is the recent time in
// which this node could not receive reports.
func (r *gatewayRoster) listFindings(grace time.Duration) (out []api.Finding) {
	for _, g := range r.listExpected() {
		age := g.Age.Round(time.Second)
		switch {
		case grace > 0 && time.Since(g.seenAt) < missingAfter+grace:
		case g.Age < missingAfter && g.reportsOnlyElsewhere():
			f := finding.GatewayLinkBroken.About(g.subject(), "it reports to other nodes, but not to this one")
			out = append(out, f.AsBrief())
		case g.Age < missingAfter:
		case g.HasStopped && g.IsEphemeral:
			f := finding.GatewayStopped.About(g.subject(), "it shut down %v ago, and no other gateway is running", age)
			f.Severity = api.SeverityWarning
			out = append(out, f)
		case g.HasStopped:
			const fact = "it shut down %v ago, and has not started again"
			out = append(out, finding.GatewayStopped.About(g.subject(), fact, age))
		default:
			const fact = "it has not reported for %v, and did not shut down gracefully"
			f := finding.GatewayLost.About(g.subject(), fact, age)
			if g.Age >= missingProblemTime {
				f.Severity = api.SeverityWarning
			}
			out = append(out, f)
		}
	}
	return out
}

// listTargets includes the missing gateways, so that Prometheus keeps scraping them.
func (r *gatewayRoster) listTargets() []api.TargetGroup {
	groups := []api.TargetGroup{}
	isListed := map[string]bool{"": true}
	for _, g := range r.listExpected() {
		if isListed[g.Target] {
			continue
		}
		isListed[g.Target] = true
		labels := map[string]string{api.LabelName: g.Host}
		if g.HasStopped {
			labels[stoppedLabel] = "true"
		}
		groups = append(groups, api.TargetGroup{Targets: []string{g.Target}, Labels: labels})
	}
	return groups
}
