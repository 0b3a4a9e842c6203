package status

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/watch"
	"unkai/internal/peer/rpc"
)

const (
	// A gateway is lost after lostAfter without a report. That spans two reports in a large cluster.
	lostAfter = 2*watch.MaxReportInterval + 2*time.Second
	// From doubtAfter on, a node asks a peer whether it has missed the gateway's last report.
	doubtAfter = lostAfter / 2
	// A node cannot tell a gateway that is cut off from one whose host is gone permanently. The finding therefore
	// becomes a warning after lostWarningAfter, and ends after lostGatewayTTL.
	lostWarningAfter = time.Hour
	lostGatewayTTL   = 24 * time.Hour
	// rosterSyncInterval is the time between requests for a peer's roster while a gateway is lost.
	rosterSyncInterval = time.Minute
	// startupRosters is the number of peers whose rosters a starting node merges.
	startupRosters = 2
)

var gatewayLost = api.NewFindingKind(api.FindingKind{
	Code: "gateway_lost", Severity: api.SeverityCritical, Label: "GATEWAY", Condition: "lost",
	Remedy: "run 'unkai health' on its host, and read its log",
})

// rosterMethod returns a node's roster.
const rosterMethod rpc.Method[rpc.Empty, map[unkai.NodeID]knownGateway] = "gateways"

// gatewayRoster remembers the gateways that should be running. A gateway leaves it by a graceful shutdown, or when
// another process takes its host and address. Nodes copy each other's rosters, so the roster outlasts a rolling
// restart. The zero value is ready to use.
type gatewayRoster struct {
	mu   sync.Mutex
	byID map[unkai.NodeID]*knownGateway
}

// knownGateway is an entry of a gatewayRoster.
type knownGateway struct {
	Host   string `json:"host"`
	Listen string `json:"listen"`
	Target string `json:"target,omitempty"` // For Prometheus
	// IP is the address from which it connects to this node. It is empty in the rosters of 0.8.0.
	IP string `json:"ip,omitempty"`
	// COMPAT(0.8.0): That release probes only the gateways that have CanProbe.
	CanProbe bool `json:"can_probe,omitempty"`
	// HasStopped entries remain, so that the roster of a peer that has missed the shutdown cannot bring them back.
	HasStopped bool `json:"stopped,omitempty"`
	// Age replaces seenAt between nodes, whose clocks may differ.
	Age time.Duration `json:"age"`

	seenAt     time.Time // Of its last report
	isDirect   bool      // It has reported to this process
	wasDoubted bool      // A peer's roster was requested since doubtAfter
}

// record notes a report. findAddress returns the gateway's IP address, and is called once for each gateway.
func (r *gatewayRoster) record(id unkai.NodeID, report *api.GatewayReport, findAddress func() string) {
	r.mu.Lock()
	g := r.byID[id]
	isKnown := g != nil && g.isDirect
	if isKnown {
		g.seenAt, g.HasStopped, g.wasDoubted = time.Now(), report.Stopping, false
	}
	r.mu.Unlock()
	if isKnown {
		return
	}
	g = &knownGateway{Host: limitText(report.Host), Listen: limitText(report.Listen), HasStopped: report.Stopping}
	g.IP = findAddress()
	g.Target = resolveTarget(limitText(report.Process.Metrics), g.IP)
	g.CanProbe = true
	g.seenAt, g.isDirect = time.Now(), true
	r.mu.Lock()
	defer r.mu.Unlock()
	r.add(id, g)
	r.retirePredecessors()
}

// add ignores a gateway beyond maxGateways. r.mu must be held.
func (r *gatewayRoster) add(id unkai.NodeID, g *knownGateway) {
	if len(r.byID) >= maxGateways {
		maps.DeleteFunc(r.byID, func(_ unkai.NodeID, g *knownGateway) bool { return g.HasStopped })
	}
	if r.byID == nil {
		r.byID = map[unkai.NodeID]*knownGateway{}
	}
	if len(r.byID) < maxGateways {
		r.byID[id] = g
	}
}

// retirePredecessors keeps only the latest gateway at each host and address. If two such gateways do run, the next
// report restores the other one. r.mu must be held.
func (r *gatewayRoster) retirePredecessors() {
	latest := map[[2]string]time.Time{}
	for _, g := range r.byID {
		if place := [2]string{g.Host, g.Listen}; g.seenAt.After(latest[place]) {
			latest[place] = g.seenAt
		}
	}
	for _, g := range r.byID {
		g.HasStopped = g.HasStopped || g.seenAt.Before(latest[[2]string{g.Host, g.Listen}])
	}
}

// export returns a copy of the roster, after it has dropped the expired entries.
func (r *gatewayRoster) export() map[unkai.NodeID]knownGateway {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byID, func(_ unkai.NodeID, g *knownGateway) bool { return time.Since(g.seenAt) > lostGatewayTTL })
	out := make(map[unkai.NodeID]knownGateway, len(r.byID))
	for id, g := range r.byID {
		g.Age = time.Since(g.seenAt)
		out[id] = *g
	}
	return out
}

// merge adopts the gateways and shutdowns that this node has missed. A gateway that reports only to the peer stays
// lost.
func (r *gatewayRoster) merge(other map[unkai.NodeID]knownGateway) {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasAdded := false
	for id, g := range other {
		if own := r.byID[id]; own != nil {
			own.HasStopped = own.HasStopped || g.HasStopped
			continue
		}
		g.seenAt = time.Now().Add(-g.Age)
		r.add(id, &g)
		hasAdded = true
	}
	if hasAdded {
		r.retirePredecessors()
	}
}

// findDoubts reports whether any gateway is overdue, and whether one has become so since the last call.
func (r *gatewayRoster) findDoubts() (hasAny, hasNew bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range r.byID {
		if !g.HasStopped && time.Since(g.seenAt) >= doubtAfter {
			hasAny, hasNew = true, hasNew || !g.wasDoubted
			g.wasDoubted = true
		}
	}
	return hasAny, hasNew
}

// listRunning returns the gateways that have not stopped, sorted by host and address.
func (r *gatewayRoster) listRunning() []knownGateway {
	running := slices.DeleteFunc(slices.Collect(maps.Values(r.export())), func(g knownGateway) bool {
		return g.HasStopped
	})
	slices.SortFunc(running, func(a, b knownGateway) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Listen, b.Listen), cmp.Compare(a.Target, b.Target))
	})
	return running
}

// listProbed returns the gateways that must confirm a restart, with their names. It omits one that is both lost and
// disconnected, because a gateway whose host is gone would otherwise block all restarts for a day.
func (r *gatewayRoster) listProbed(connected map[unkai.NodeID]string) map[unkai.NodeID]string {
	out := map[unkai.NodeID]string{}
	for id, g := range r.export() {
		_, isConnected := connected[id]
		mayBeRunning := !g.HasStopped && (isConnected || g.Age < lostAfter)
		if mayBeRunning {
			out[id] = api.GatewayProcess(g.Host, g.Listen)
		}
	}
	return out
}

func (r *gatewayRoster) listFindings() (out []api.Finding) {
	for _, g := range r.listRunning() {
		if g.Age < lostAfter {
			continue
		}
		const fact = "it has not reported to this node for %v, and did not shut down gracefully"
		f := gatewayLost.About(api.GatewayProcess(g.Host, g.Listen), fact, g.Age.Round(time.Second))
		if g.Age >= lostWarningAfter {
			f.Severity = api.SeverityWarning
		}
		out = append(out, f)
	}
	return out
}

// listTargets includes the lost gateways, so that Prometheus keeps scraping them.
func (r *gatewayRoster) listTargets() []api.TargetGroup {
	groups := []api.TargetGroup{}
	isListed := map[string]bool{"": true}
	for _, g := range r.listRunning() {
		if !isListed[g.Target] {
			isListed[g.Target] = true
			groups = append(groups, api.TargetGroup{
				Targets: []string{g.Target},
				Labels:  map[string]string{api.LabelName: g.Host},
			})
		}
	}
	return groups
}

func (s *Reporter) handleRoster(unkai.NodeID, rpc.Empty) (map[unkai.NodeID]knownGateway, error) {
	return s.roster.export(), nil
}

// ListGatewayHosts returns the addresses from which the running gateways connect to any reachable node, except for
// loopback. Only a gateway that a node admits gets into its roster.
func (s *Reporter) ListGatewayHosts(ctx context.Context) (hosts []string) {
	top := s.Members.Topology()
	if top == nil {
		return nil
	}
	ids := top.NodeIDs()
	for _, roster := range rosterMethod.CallAll(ctx, s.RPC, ids, s.Members.IsReachable, callTimeout, rpc.Empty{}) {
		for _, g := range roster {
			ip, err := netip.ParseAddr(g.IP)
			isRunning := !g.HasStopped && g.Age < lostAfter
			if err == nil && isRunning && !ip.IsLoopback() {
				hosts = append(hosts, ip.WithZone("").String())
			}
		}
	}
	return hosts
}

// SyncGateways merges the rosters of peers into this node's until ctx ends. After the start, it sends requests only
// while a gateway is overdue.
func (s *Reporter) SyncGateways(ctx context.Context) {
	if s.Port == nil {
		return
	}
	peers := prober{SelfCheck: s.SelfCheck}
	for range startupRosters {
		s.mergePeerRoster(ctx, &peers)
	}
	syncedAt := time.Now()
	for range wait.Ticks(ctx.Done(), time.Second) {
		hasAny, hasNew := s.roster.findDoubts()
		if hasNew || (hasAny && time.Since(syncedAt) >= rosterSyncInterval) {
			s.mergePeerRoster(ctx, &peers)
			syncedAt = time.Now()
		}
	}
}

// mergePeerRoster returns once it has merged the roster of the next peer, or ctx ends. Its first retries come quickly,
// because the next node of a rolling restart may stop soon after this one has started.
func (s *Reporter) mergePeerRoster(ctx context.Context, peers *prober) {
	backoff := wait.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
	for {
		if serving := peers.listServingPeers(); len(serving) > 0 {
			other, err := rosterMethod.CallRemote(ctx, s.RPC, peers.nextPeer(serving), rpc.Empty{})
			if err == nil {
				s.roster.merge(other)
				return
			}
		}
		if wait.Sleep(ctx, backoff.Next()) != nil {
			return
		}
	}
}
