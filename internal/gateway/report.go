package gateway

import (
	"cmp"
	"context"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/process/stats"
	"unkai/internal/server/admin"
	"unkai/internal/telemetry/activity"
)

// A gateway is not a cluster member, so the nodes learn of it from its reports. A gateway reports to every node, so
// it reports less often in a large cluster.
const (
	reportInterval             = 2 * time.Second
	largeClusterReportInterval = gatewaylink.MaxReportInterval
	largeClusterNodes          = 32
	// The wait for a slow node ends before the next report is due.
	_ = uint64(reportInterval - gatewaylink.ReportTimeout)
	// Both intervals divide the length of a history sample.
	_ = uint64(-(activity.SampleSeconds * time.Second % reportInterval))
	_ = uint64(-(activity.SampleSeconds * time.Second % largeClusterReportInterval))
)

// runReporter sends the gateway's counters to the nodes until ctx ends. The nodes add them to the
// cluster's totals.
func (gw *Gateway) runReporter(ctx context.Context) {
	report := gw.newReport(&api.GatewayReport{})
	for {
		start := time.Now()
		gw.sendReport(ctx, report)
		interval := reportInterval
		if len(gw.watcher.Topology().Nodes) > largeClusterNodes {
			interval = largeClusterReportInterval
		}
		if wait.Sleep(ctx, interval-time.Since(start)) != nil {
			return
		}
		report = gw.newReport(report)
	}
}

// newReport returns the current counters, and the rates since the previous report.
func (gw *Gateway) newReport(previous *api.GatewayReport) *api.GatewayReport {
	status := gw.ownStatus()
	uptime := time.Since(gw.startedAt)
	gw.usage.Sample(uptime)
	process := gw.usage.Describe(gw.cfg.Version, uptime, &gw.cfg.Launch, gw.ports.Certs.Status())
	if gw.ports.Metrics != nil {
		process.Metrics = gw.ports.Metrics.Addr().String()
	}
	r := &api.GatewayReport{
		FeatureLevel:  topology.MaxFeatureLevel,
		Process:       &process,
		Latencies:     stats.Latencies(&gw.ports.Frontend.Latencies),
		Ephemeral:     gw.cfg.Ephemeral,
		Host:          status.Host,
		Listen:        gw.ClientAddr().String(),
		Version:       gw.cfg.Version,
		Uptime:        uptime.Seconds(),
		Connections:   gw.ports.Frontend.OpenConnections(),
		Findings:      finding.SelectShared(status.Subject(), gw.listFindings(&status)),
		Unreachable:   gw.listUnreachableNodes(),
		RedisProblems: gw.ports.Frontend.ListRedisProblems(),
		RedisRefusals: gw.ports.Frontend.RecentRefusals(),
		Users:         gw.ports.Frontend.CountUserConnections(),
	}
	if len(r.Findings) > 0 && r.Findings[0].Severity.IsProblem() {
		r.Problem = r.Findings[0].Text()
	}
	r.Reads, r.Writes, r.Failures = stats.CountOperations(gw.ports.Frontend)
	if seconds := r.Uptime - previous.Uptime; seconds > 0 {
		r.ReadRate = float64(r.Reads-previous.Reads) / seconds
		r.WriteRate = float64(r.Writes-previous.Writes) / seconds
		r.FailureRate = float64(r.Failures-previous.Failures) / seconds
	}
	return r
}

// sendReport adds the new entries of the slow log to r, sends it to the nodes, and acts on their replies.
//
// A reply carries the slow log's threshold if an operator has set one. A node loses that setting when it restarts, so
// the replies can differ, and the gateway uses the lowest threshold that any node has.
func (gw *Gateway) sendReport(ctx context.Context, r *api.GatewayReport) {
	message := &api.GatewayMessage{GatewayReport: *r, SlowOperations: gw.slowLog.Since(&gw.slowLogReported)}
	var threshold time.Duration // For the slow log; 0 selects the default
	hasReply := false
	for result := range gw.watcher.SendReport(ctx, message) {
		if result.Err != nil {
			gw.cfg.Log.Debug("failed to send the gateway's counters to a node", "err", result.Err)
			continue
		}
		hasReply = true
		if d := result.Reply.SlowThreshold; d > 0 {
			threshold = min(d, cmp.Or(threshold, d))
		}
		if result.Reply.WantsDiagnostics && len(gw.diagnosticsRequests) < maxDiagnosticsRequests {
			gw.diagnosticsRequests <- result.Node
		}
		if result.Reply.Probe != nil && len(gw.probeRequests) < cap(gw.probeRequests) {
			gw.probeRequests <- probeRequest{result.Node, result.Reply.Probe}
		}
	}
	if hasReply {
		gw.slowLog.SetThreshold(threshold)
	}
}

// maxDiagnosticsRequests limits the requests that wait. A node reports a timeout for any other.
// The gateway collects one set of profiles at a time, so a request in a long queue would time out anyway.
const maxDiagnosticsRequests = 4

// serveDiagnostics responds to the nodes' requests for 'unkai debug' until ctx ends.
func (gw *Gateway) serveDiagnostics(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case id := <-gw.diagnosticsRequests:
			d := admin.CollectDiagnostics(ctx, gw.status, gw.cfg.Launch.Settings, gw.events.Recent())
			if err := gw.watcher.SendResult(ctx, id, &api.GatewayMessage{Diagnostics: d}); err != nil {
				gw.cfg.Log.Info("failed to send diagnostics to a node", "err", err)
			}
		}
	}
}

// describeOverload returns nil unless the gateway is overloaded. It names the nodes as the probable limit, unless the
// gateway lacks memory.
func (gw *Gateway) describeOverload() *api.Overload { return stats.Overload(gw.ports.Gate, "nodes") }
