package gateway

import (
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
	"unkai/internal/process/clientside"
	"unkai/internal/process/stats"
	"unkai/internal/security/auth"
	"unkai/internal/server/admin"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
	"unkai/internal/telemetry/stat"
)

// openAdmin starts the HTTP servers that are enabled.
func (gw *Gateway) openAdmin() {
	cfg := admin.Config{
		Status:  gw.status,
		Clients: gw.clientServer,
		Deleter: gw.servingDeleter,
		Audit:   gw.recordAudit,
		Events:  gw.listEvents,
	}
	if !gw.cfg.servesKeysOverHTTP() {
		cfg.KeysRefusal = "this gateway serves keys only on its Unix socket; start it with --http-keys to change that"
	}
	gw.ports.ServeHTTP(cfg)
}

func (c *Config) servesKeysOverHTTP() bool { return c.HTTPKeys || !clientside.IsSocketPath(c.Listen) }

// listKeyPorts returns the listeners that serve keys. That of a disabled port is nil.
func (gw *Gateway) listKeyPorts() []net.Listener {
	ports := []net.Listener{gw.ports.Memcached, gw.ports.Redis}
	if gw.cfg.servesKeysOverHTTP() {
		ports = append(ports, gw.ports.HTTP)
	}
	return ports
}

// isRemotePort reports whether other hosts can reach a listener, which may be nil.
func isRemotePort(l net.Listener) bool { return l != nil && auth.IsRemote(l.Addr().String()) }

// clientServer returns the server that runs key operations, or nil until the cluster is found.
func (gw *Gateway) clientServer() *frontend.Server {
	if !gw.isServing.Load() {
		return nil
	}
	return gw.ports.Frontend
}

// notReadyReason returns why the gateway is not serving, or "".
func (gw *Gateway) notReadyReason() string {
	switch {
	case gw.process.IsStopping():
		return "stopping"
	case !gw.isServing.Load():
		return "looking for the cluster" + gw.describeConnectError()
	case gw.countReachableNodes() == 0:
		return "no node of the cluster can be reached" + gw.describeConnectError()
	}
	return ""
}

// describeConnectError returns why the gateway reaches no node, as a suffix of a sentence, or "".
func (gw *Gateway) describeConnectError() string {
	err := gw.watcher.LastError()
	if err == nil && gw.transport != nil {
		err = gw.transport.DialError()
	}
	if err == nil {
		return ""
	}
	return ": " + strings.ReplaceAll(err.Error(), "\n", "; ")
}

func (gw *Gateway) countReachableNodes() int {
	return sliceutil.Count(gw.watcher.Topology().NodeIDs(), gw.network.IsAlive)
}

// certificateStatus returns nil without a certificate. It also considers the clients on other hosts, which may need TLS
// although local ones do not.
func (gw *Gateway) certificateStatus() *api.TLSStatus {
	cert := gw.ports.Certs.Status()
	if cert == nil || !cert.HasExpired || !gw.cfg.PlaintextIsLocal {
		return cert
	}
	isReachable := slices.ContainsFunc(gw.listKeyPorts(), isRemotePort)
	cert.ExcludesClients = cert.ExcludesClients || (isReachable && !gw.ports.Auth.TrustsNetwork())
	return cert
}

// ownStatus returns the parts of a status from which the gateway's own findings follow.
func (gw *Gateway) ownStatus() api.Status {
	s := stats.NewStatus(gw.cfg.Version, time.Since(gw.startedAt), gw.notReadyReason(), gw.certificateStatus())
	s.Gateway = true
	s.Host, _ = os.Hostname() // On error, the nodes still know the IP address
	s.Addresses = api.Addresses{
		Listen: gw.cfg.Listen,
		HTTP:   listen.FormatAddr(gw.ports.HTTP),
		Redis:  listen.FormatAddr(gw.ports.Redis),
	}
	if !s.Ready {
		if s.TLS != nil {
			s.Problem = s.TLS.Problem
		}
		return s
	}
	s.Addresses.Listen = gw.ClientAddr().String() // The configured port may be 0
	s.Clock = new(gw.clock.Status())
	s.ForeignAddresses = gw.watcher.ForeignAddresses()
	s.Split = gw.watcher.FindSplit()
	s.Problem = stats.JoinProblems(&s)
	s.Overload = gw.describeOverload()
	return s
}

// listFindings returns the findings about this gateway. Its reports carry them to the nodes.
func (gw *Gateway) listFindings(s *api.Status) []api.Finding {
	out := slices.Concat(verdict.ListProcessFindings(s), gw.clientServer().ListFindings())
	if s.Ready {
		out = append(out, stats.CheckLookups(gw.transport)...)
	}
	out = append(out, stats.CheckRetries(&gw.retries)...)
	return finding.Attribute(s.Subject(), out)
}

// status returns the gateway's status for /v1/status and the metrics.
func (gw *Gateway) status() api.Status {
	s := gw.ownStatus()
	findings := gw.listFindings(&s)
	if s.Ready {
		load := verdict.ListLoadFindings(gw.health.Findings())
		s.NodeHealth = finding.NewNodeHealth(load)
		// Impaired and Problem are older forms of the findings in the JSON. They repeat the gateway's failing tasks.
		for _, f := range findings {
			if finding.TaskFailing.Matches(f) {
				s.NodeHealth.Impaired = append(s.NodeHealth.Impaired, finding.ToImpairment(f))
				s.Problem = strings.TrimPrefix(s.Problem+"; "+f.Fact, "; ")
			}
		}
		findings = append(findings, load...)
		gw.fillReadyStatus(&s)
	}
	s.Verdict = verdict.New(verdict.Input{Findings: findings})
	s.Warnings = finding.ListWarnings(s.Findings, s.Subject())
	return s
}

func (gw *Gateway) fillReadyStatus(s *api.Status) {
	top := gw.watcher.Topology()
	n, r, w := top.Quorum()
	s.Epoch = uint32(top.Epoch)
	s.Buckets = top.Buckets
	s.Quorum = &api.Quorum{N: n, R: r, W: w}
	s.ConfiguredN = top.N
	var all stat.Set
	gw.ports.Frontend.Report(&all)
	gw.ports.Router.Stats().Report(&all)
	s.SetStats(all)
	s.Links = gw.listLinks()
	// A RejectReason makes /readyz fail. Only a gateway sets it at the connection limit. A node stays ready there,
	// because a load balancer would close its connections, and overload the other nodes.
	if gw.ports.Frontend.IsRejectingClients() {
		s.RejectReason = "new clients are rejected at the connection limit; raise --max-connections"
	}
	s.LacksQuorum = top.LacksMostQuorums(new(top.Health(gw.network.IsAlive)))
	s.ClientLatencies = stats.Latencies(&gw.ports.Frontend.Latencies)
	s.ZoneTraffic = stats.ZoneTraffic(gw.transport, "" /* ownZone */)
}
