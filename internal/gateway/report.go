package gateway

import (
	"context"
	"os"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/process/stats"
)

// A gateway reports to every node, so it reports less often in a large cluster. Both intervals
// divide the length of a history sample.
const (
	reportInterval             = 2 * time.Second
	largeClusterReportInterval = 5 * time.Second
	largeClusterNodes          = 32
)

// runReporter sends the gateway's counters to the nodes until ctx ends. The nodes add them to the
// cluster's totals.
func (gw *Gateway) runReporter(ctx context.Context) {
	report := gw.newReport(&api.GatewayReport{})
	for {
		gw.sendReport(ctx, report)
		interval := reportInterval
		if len(gw.watcher.Topology().Nodes) > largeClusterNodes {
			interval = largeClusterReportInterval
		}
		if wait.Sleep(ctx, interval) != nil {
			return
		}
		report = gw.newReport(report)
	}
}

// newReport returns the current counters, and the rates since the previous report.
func (gw *Gateway) newReport(previous *api.GatewayReport) *api.GatewayReport {
	host, _ := os.Hostname() // On error, the nodes still know the IP address.
	r := &api.GatewayReport{
		Host:          host,
		Listen:        gw.clientListener.Addr().String(),
		Version:       gw.cfg.Version,
		Uptime:        time.Since(gw.startedAt).Seconds(),
		Connections:   gw.clients.OpenConnections(),
		Problem:       gw.describeProblem(),
		RedisProblems: gw.clients.ListRedisProblems(),
	}
	r.Reads, r.Writes, r.Failures = stats.CountOperations(gw.clients)
	if seconds := r.Uptime - previous.Uptime; seconds > 0 {
		r.ReadRate = float64(r.Reads-previous.Reads) / seconds
		r.WriteRate = float64(r.Writes-previous.Writes) / seconds
		r.FailureRate = float64(r.Failures-previous.Failures) / seconds
	}
	return r
}

func (gw *Gateway) sendReport(ctx context.Context, r *api.GatewayReport) {
	if err := gw.watcher.SendReport(ctx, r); err != nil {
		gw.cfg.Log.Debug("failed to send the gateway's counters to a node", "err", err)
	}
}

func (gw *Gateway) describeProblem() string {
	if o := gw.describeOverload(); o != nil {
		return "overloaded: " + o.Describe()
	}
	if gw.router.Load().Load().Failing {
		return "requests of its clients fail; check its log and its network"
	}
	return ""
}

func (gw *Gateway) describeOverload() *api.Overload { return stats.Overload(gw.gate, "nodes") }
