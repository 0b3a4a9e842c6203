package status

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/telemetry/activity"
)

const (
	// A report describes the present for reportTTL. It remains the baseline for the gateway's next
	// report for baselineTTL. Both span several reports, so that one lost report does not hide a gateway.
	reportTTL   = 3 * gatewaylink.MaxReportInterval
	baselineTTL = 4 * reportTTL
	// Limits for the reports, which come from other processes.
	// The table ignores further gateways and truncates longer texts, which bounds its memory.
	maxGateways    = 8192
	maxReportText  = 255
	maxFindingText = 1024
	// minBrokenLinkAge exceeds the time in which a gateway reconnects to a node that has restarted.
	minBrokenLinkAge = 3 * time.Second
)

// gatewayTable holds the last report of each gateway, and the history of their sum. Gateways report
// to every node, so each node's table covers the whole cluster. The zero value is ready to use.
//
// The table holds what connected gateways report now. The roster holds which gateways should exist, and only the
// roster is shared between nodes.
type gatewayTable struct {
	history    activity.History
	unreported activity.History // Its first column counts the gateways without a report
	slowLog    activity.SlowLog

	mu      sync.Mutex // Guards the following fields
	reports map[kv.NodeID]receivedReport
	pending activity.Sample // Operations reported since the last sample
}

type receivedReport struct {
	api.GatewayReport
	at time.Time
	// brokenSince holds since when the gateway has reported each node as unreachable, although that node served.
	brokenSince map[string]time.Time
}

// record stores a report and counts the operations since the gateway's previous one.
func (t *gatewayTable) record(id kv.NodeID, r api.GatewayReport, isServing func(node string) bool) {
	r.Unreachable = slices.Clone(r.Unreachable[:min(len(r.Unreachable), api.MaxUnreachableNodes)])
	broken := slices.DeleteFunc(slices.Clone(r.Unreachable), func(node string) bool { return !isServing(node) })
	t.mu.Lock()
	defer t.mu.Unlock()
	previous, isKnown := t.reports[id]
	isOutdated := isKnown && r.Uptime <= previous.Uptime
	exceedsLimit := !isKnown && len(t.reports) >= maxGateways
	if isOutdated || exceedsLimit {
		return
	}
	// The first report of a gateway that has run for long is only a baseline, because its
	// operations belong to earlier samples.
	if isKnown || r.Uptime < reportTTL.Seconds() {
		t.pending[activity.SampleReads] += max(0, r.Reads-previous.Reads)
		t.pending[activity.SampleWrites] += max(0, r.Writes-previous.Writes)
		t.pending[activity.SampleFailures] += max(0, r.Failures-previous.Failures)
	}
	read, write := r.Latencies.P99()
	// Seconds to microseconds.
	t.pending[activity.SampleReadP99] = max(t.pending[activity.SampleReadP99], int64(read*1e6))
	t.pending[activity.SampleWriteP99] = max(t.pending[activity.SampleWriteP99], int64(write*1e6))
	texts := []*string{&r.Host, &r.Listen, &r.Version, &r.Problem}
	if p := r.Process; p != nil {
		texts = append(texts, &p.Version, &p.CertificateExpires, &p.Metrics)
		p.Settings = limitSettings(p.Settings)
	}
	r.RedisProblems = slices.Clone(r.RedisProblems[:min(len(r.RedisProblems), api.MaxRedisProblems)])
	for i := range r.RedisProblems {
		texts = append(texts, &r.RedisProblems[i])
	}
	r.RedisRefusals = slices.Clone(r.RedisRefusals[:min(len(r.RedisRefusals), api.MaxRedisProblems)])
	for i := range r.RedisRefusals {
		refusal := &r.RedisRefusals[i]
		texts = append(texts, &refusal.Command, &refusal.Reason, &refusal.Remedy)
	}
	for i := range r.Unreachable {
		texts = append(texts, &r.Unreachable[i])
	}
	for _, text := range texts {
		*text = limitText(*text)
	}
	maps.DeleteFunc(r.Users, func(name string, _ int) bool {
		return len(name) > maxReportText || len(r.Users) > topology.MaxUsers
	})
	if t.reports == nil {
		t.reports = map[kv.NodeID]receivedReport{}
	}
	r.Findings = limitFindings(r.Findings, api.GatewaySubject(r.Host, r.Listen))
	received := receivedReport{GatewayReport: r, at: time.Now(), brokenSince: map[string]time.Time{}}
	for _, node := range broken {
		received.brokenSince[node] = cmp.Or(previous.brokenSince[node], received.at)
	}
	t.reports[id] = received
}

func limitText(text string) string { return truncate(text, maxReportText) }

// truncate returns valid UTF-8, which the labels of metrics require.
func truncate(text string, limit int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), limit)], ""))
}

// limitFindings returns a bounded copy of a gateway's findings, which can concern only that gateway or a namespace.
// nil stays nil.
func limitFindings(findings []api.Finding, gateway api.Subject) []api.Finding {
	findings = slices.Clone(findings[:min(len(findings), api.MaxProcessFindings)])
	for i, f := range findings {
		subject := gateway
		if f.Subject.Kind == api.SubjectNamespace {
			subject = api.NamespaceSubject(limitText(f.Subject.ID))
		}
		findings[i] = api.Finding{
			Code: limitText(f.Code), Severity: api.Severity(limitText(string(f.Severity))),
			Fact: truncate(f.Fact, maxFindingText), Remedy: truncate(f.Remedy, maxFindingText),
		}.WithSubject(subject)
	}
	return findings
}

// recordSlowOperations stores the new entries of a gateway's slow log.
func (t *gatewayTable) recordSlowOperations(id kv.NodeID, m *api.GatewayMessage) {
	for _, op := range m.SlowOperations {
		op.Gateway = limitText(cmp.Or(m.Host, id.String()))
		op.Kind = limitText(op.Kind)
		op.Error = limitText(op.Error)
		op.Key = slices.Clone(op.Key[:min(len(op.Key), kv.MaxKeyLen)])
		t.slowLog.Add(op)
	}
}

// list describes the connected gateways, given their addresses by ID.
func (t *gatewayTable) list(connected map[kv.NodeID]string) []api.Gateway {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []api.Gateway
	for id, address := range connected {
		g := api.Gateway{ID: id.String(), Address: address}
		if r, ok := t.reports[id]; ok && time.Since(r.at) < reportTTL {
			r.Users = nil // Only /v1/users shows them, and it requires the operate permission
			g.Report = &r.GatewayReport
		}
		out = append(out, g)
	}
	slices.SortFunc(out, func(a, b api.Gateway) int {
		return cmp.Or(cmp.Compare(a.Address, b.Address), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// activeGateway is a gateway that is connected and has reported recently.
type activeGateway struct {
	id kv.NodeID
	receivedReport
}

func (g *activeGateway) subject() api.Subject { return api.GatewaySubject(g.Host, g.Listen) }

// listActive returns the gateways that are neither lost nor stopping, sorted by ID.
func (t *gatewayTable) listActive(connected map[kv.NodeID]string) (out []activeGateway) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(connected)) {
		if r, ok := t.reports[id]; ok && time.Since(r.at) < missingAfter && !r.Stopping {
			out = append(out, activeGateway{id, r})
		}
	}
	return out
}

// listFindings returns what the gateway reports about itself, and the nodes that it cannot reach.
func (g *activeGateway) listFindings() []api.Finding {
	out := slices.Clone(g.Findings)
	for _, node := range g.Unreachable {
		if since, ok := g.brokenSince[node]; ok && g.at.Sub(since) >= minBrokenLinkAge {
			f := finding.GatewayLinkBroken.About(g.subject(), "it cannot reach node %s, which is running", node)
			f.Peer = node
			out = append(out, f)
		}
	}
	return out
}

// endSample adds the pending operations to the history, and drops old reports.
func (t *gatewayTable) endSample(connected map[kv.NodeID]string, endedAt int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var unreported activity.Sample
	for id := range connected {
		if r, ok := t.reports[id]; !ok || time.Since(r.at) >= reportTTL {
			unreported[0]++
		}
	}
	t.unreported.Add(unreported, endedAt)
	t.history.Add(t.pending, endedAt)
	t.pending = activity.Sample{}
	maps.DeleteFunc(t.reports, func(_ kv.NodeID, r receivedReport) bool { return time.Since(r.at) >= baselineTTL })
}

// totals returns the history of all gateways together.
func (t *gatewayTable) totals() *api.OperationHistory {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := &api.OperationHistory{Series: api.NewSeries(t.history.All()), Partial: []bool{}}
	for _, unreported := range t.unreported.All().Samples {
		out.Partial = append(out.Partial, unreported[0] > 0)
	}
	return out
}

// RecordGatewayReport stores the report, the diagnostics or the probe result of a gateway.
func (s *Reporter) RecordGatewayReport(id kv.NodeID, m *api.GatewayMessage) api.GatewayReply {
	reply := s.gatewayRequests.exchange(id, m)
	if !m.IsReport() {
		return reply
	}
	s.gateways.record(id, m.GatewayReport, s.isServing)
	s.gateways.recordSlowOperations(id, m)
	s.roster.record(id, &m.GatewayReport, func() string { return s.connectedGateways()[id] })
	if sources := s.Sources(); sources != nil {
		reply.SlowThreshold = sources.SlowLog.CustomThreshold()
	}
	return reply
}

// isServing reports whether a node serves, given its ID as text.
func (s *Reporter) isServing(node string) bool {
	id, err := kv.ParseNodeID(node)
	top := s.Members.Topology()
	return err == nil && top != nil && s.Members.ServingFunc(top)(id)
}

// EndSample ends a sample of the gateways' history and of the CPU usage, at a time in Unix milliseconds.
func (s *Reporter) EndSample(endedAt int64) {
	s.gateways.endSample(s.connectedGateways(), endedAt)
	s.usage.Sample(s.uptime())
}

// ConnectedGateways implements api.ProcessInspector.
func (s *Reporter) ConnectedGateways() []api.Gateway { return s.gateways.list(s.connectedGateways()) }

func (s *Reporter) connectedGateways() map[kv.NodeID]string {
	if s.Port == nil {
		return nil
	}
	return s.Port.GatewayAddresses()
}
