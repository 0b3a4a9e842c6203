// Package status builds a node's reports about itself and its cluster, for the admin API, the
// metrics and the memcached command "stats".
//
// The [Reporter] reads the node's components through [Sources], and queries the other nodes for cluster-wide reports.
// Most files build one report, whose type is in package api.
//
// # Terms
//
//   - Package api defines findings and the next step. To judge a status is to set its [api.Verdict],
//     which package verdict computes.
//   - Package slowness defines slow and stalled nodes, and package membership the quarantine.
//   - advisor.go chooses the step after a failure of nodes, and the [SelfCheck] finds this node's impairments.
//   - A split is another cluster at a --join address ([membership.SplitDetector]).
//   - Nodes cannot call gateways. Each gateway sends reports, and receives requests in the replies.
//   - The roster lists the gateways that should be running (gateway_roster.go).
//   - A restart check decides whether a node can restart safely (restart.go).
//   - The [prober] and [gatewayRequests.probe] test new connections, which package peer calls probes
//     ([peer.Transport.ProbeHandshake]).
//
// # Timeouts and locks
//
// A cluster-wide report sends an RPC to the nodes and waits up to a second. Nodes that do not
// respond are listed in the report or left out, and do not fail it. The gateway table has its own lock,
// under which only its history is locked. The other locks are never held together.
package status

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/recovery"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/peer/slownodes"
	"unkai/internal/process/stats"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/throttle"
	"unkai/internal/security/audit"
	"unkai/internal/security/certs"
	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/stat"
)

// Reporter builds the reports. Set its fields, then call RegisterHandlers before the network starts.
type Reporter struct {
	Self        kv.NodeID
	Version     string
	Addresses   api.Addresses // "off" for a disabled port; Address returns the peer address
	Metrics     string        // an address, or "off"
	Launch      stats.Launch
	Store, Sync string   // storage engine and sync policy
	Settings    stat.Set // the configuration, for "stats settings"

	Members   *membership.Membership
	RPC       *rpc.Endpoint
	Jobs      *jobs.Operator
	Recovery  *recovery.Participant
	EventLog  *audit.Log
	SelfCheck *SelfCheck
	Port      *peer.Transport // nil on a simulated network
	Remotes   *replica.Remotes
	Health    *slownodes.Monitor
	Clock     *clock.Clock
	Certs     *certs.Store // nil without TLS

	Address          func() string // the address for other nodes
	Phase            func() string // why a starting or stopping node does not serve, or ""
	RejectReason     func() string // why a running node rejects new clients, or ""
	ServesStrongKeys func() bool
	ListFindings     func() []api.Finding // what the components of a serving node report
	Sources          func() *Sources      // nil until the store is open
	// ReplacedStores returns the directories of replaced stores, which the operator has not deleted yet.
	ReplacedStores func() []string
	// FillStatus sets the parts of a status that count the node's own work. It and Report need an open store.
	FillStatus func(*api.Status)
	// Report returns the node's statistics.
	Report func() stat.Set
	// CollectDiagnostics returns this node's part of a bug report.
	CollectDiagnostics func(context.Context) *api.Diagnostics

	routes           routesCache
	gateways         gatewayTable
	gatewayRequests  gatewayRequests
	roster           gatewayRoster
	metricsAddresses metricsAddresses
	outages          outageTable
	usage            stats.UsageMeter
	localChecks      atomic.Int32 // Running calls of viewRestart for this node
	lastBackupAt     atomic.Int64 // Unix milliseconds; 0 if unknown
}

// Sources is what reports read from a node whose store is open.
type Sources struct {
	Throttle   *throttle.Pacer // Paces background copies
	Frontend   *frontend.Server
	Replica    *replica.Local
	KeyCounter *nsstats.Counter // Statistics of each namespace
	HotKeys    activity.KeyTracker
	SlowLog    activity.SlowLog
	History    activity.History
}

const (
	statsMethod      rpc.Method[rpc.Empty, stat.Terms]           = "stats"
	hotKeysMethod    rpc.Method[rpc.Empty, []activity.HotKey]    = "hot"
	slowLogMethod    rpc.Method[slowLogMessage, *slowLogMessage] = "slow"
	historyMethod    rpc.Method[rpc.Empty, *activity.Samples]    = "hour"
	lastBackupMethod rpc.Method[int64, int64]                    = "last_backup"
)

// callTimeout is how long a report waits for other nodes. An operator needs the report most while some
// nodes do not respond.
const callTimeout = time.Second

// RegisterHandlers serves this node's part of the reports that other nodes build.
func (s *Reporter) RegisterHandlers() {
	statsMethod.Handle(s.RPC, s.handleStats)
	hotKeysMethod.Handle(s.RPC, s.handleHotKeys)
	slowLogMethod.Handle(s.RPC, s.handleSlowLog)
	historyMethod.Handle(s.RPC, s.handleHistory)
	lastBackupMethod.Handle(s.RPC, s.handleLastBackup)
	restartMethod.HandleBlocking(s.RPC, maxRestartChecks, s.handleRestart)
	rosterMethod.Handle(s.RPC, s.handleRoster)
	removeGatewaysMethod.Handle(s.RPC, s.handleRemoveGateways)
	eventsMethod.Handle(s.RPC, s.handleEvents)
	s.registerProcessHandlers()
}

// servingSources returns the sources, or nil while the node starts or stops.
func (s *Reporter) servingSources() *Sources {
	if s.Phase() != "" {
		return nil
	}
	return s.Sources()
}

// notReadyReason returns why the node does not serve, or "".
func (s *Reporter) notReadyReason() string {
	reason := s.Phase()
	if reason == "" {
		if err := s.Members.CheckServing(); err != nil {
			reason = err.Error()
		} else {
			reason = s.describeReconnection()
		}
	}
	if findings := s.Members.CheckReleases(); len(findings) > 0 && s.Members.IsQuarantined() {
		return reason + ": " + findings[0].Text()
	}
	if s.Port != nil && s.Members.IsQuarantined() {
		if err, ok := errors.AsType[*peer.HandshakeError](s.Port.DialError()); ok {
			reason += ": " + certs.ExplainError(err).Error()
		}
	}
	return reason
}

// Status returns the node's status for /v1/status and the metrics. It sends no request.
func (s *Reporter) Status() api.Status {
	out := s.unjudgedStatus()
	s.judge(&out, nil)
	return out
}

func (s *Reporter) unjudgedStatus() api.Status {
	out := s.ownStatus()
	if out.Ready {
		s.fillReadyStatus(&out)
	} else {
		s.fillNotReadyStatus(&out)
	}
	out.IsInMinority = s.isInMinority()
	return out
}

// isInMinority reports whether this node reaches at most half of the members, including itself. Retired nodes do
// not count.
func (s *Reporter) isInMinority() bool {
	top := s.Members.Topology()
	if top == nil {
		return true
	}
	retired := top.RetiredNodes()
	members := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool { return slices.Contains(retired, id) })
	return 2*sliceutil.Count(members, s.Members.IsReachable) <= len(members)
}

// ownStatus returns the parts of a status that describe this process.
func (s *Reporter) ownStatus() api.Status {
	out := stats.NewStatus(s.Version, s.uptime(), s.notReadyReason(), s.Certs.Status())
	out.Node = s.Self.String()
	out.StoreKind = s.Store
	out.Sync = s.Sync
	out.Addresses = s.Addresses
	out.Addresses.Peer = s.Address()
	out.ReplacedStores = s.ReplacedStores()
	out.CancelledRecovery = s.Recovery.LastCancelled()
	if out.Ready {
		s.FillStatus(&out)
		out.Clock = new(s.Clock.Status())
		s.fillProblems(&out)
	}
	return out
}

// fillNotReadyStatus adds what may explain why the node does not serve. The store may be closed, and
// the topology unknown.
func (s *Reporter) fillNotReadyStatus(out *api.Status) {
	own := s.Members.StoreFaults()[s.Self]
	out.Damage = own.Damage
	out.NodeHealth = finding.NewNodeHealth(own.Findings)
	if top := s.Members.Topology(); top != nil && !own.CanServe() {
		out.FaultTolerance = s.faultTolerance(top)
	}
	if out.TLS != nil {
		out.Problem = out.TLS.Problem
	}
}

// fillReadyStatus adds the view of the cluster. Later steps read what earlier ones
// have set.
func (s *Reporter) fillReadyStatus(out *api.Status) {
	m := s.Members
	top, sources := m.Topology(), s.Sources()
	out.AwaitingReplicas = top.IsAwaitingReplicas(s.Self)
	out.LacksQuorum = !s.ServesStrongKeys()
	out.Recoveries = top.Recovery.Number
	if !top.DataLoss.IsZero() {
		out.DataLoss = new(api.NewDataLoss(top.DataLoss))
	}
	out.HintLoss = m.StoreFaults().ListHintLosses()
	out.LastBackupAt = s.lastBackupAt.Load()

	node, _ := top.Node(s.Self)
	out.Zone = node.Zone
	out.Incarnation = uint32(node.Incarnation)
	out.Epoch = uint32(top.Epoch)
	out.Buckets = top.Buckets
	n, r, w := top.Quorum()
	out.Quorum = &api.Quorum{N: n, R: r, W: w}
	out.ConfiguredN = top.N

	jobList := s.Jobs.DescribeJobs(top)
	out.Job = jobList.Running
	out.AutoReplaceSeconds = &jobList.AutoReplaceSeconds
	out.Forecasts = m.Heartbeater.Forecasts()
	out.FaultTolerance = s.faultTolerance(top)
	out.Links = s.peerLinks(&top.View)
	out.NodeHealth = out.FaultTolerance.NodeHealth

	out.IncarnationsUsed = int(top.MaxSeat)
	out.ZoneTraffic = stats.ZoneTraffic(s.Port, top.ZoneOf(s.Self))
	if top.HasNamespaces() {
		out.Namespaces = jobs.DescribeNamespaces(&top.View, out.FaultTolerance, sources.KeyCounter.Report().Stats)
	} else {
		out.Eventual = nil // Without namespaces all keys are strong, so omit the statistics of always-writable keys
	}
	if t := sources.Throttle.State(); out.Job != nil && t.RateLimit > 0 {
		// SlowReceiver is also set if a receiver rejects messages, so it indicates a slow disk only if none is full.
		out.Job.Throttled = []api.ThrottledNode{{
			Node:         out.Node,
			Rate:         t.RateLimit,
			LatencyRatio: t.LatencyRatio,
			Rebuilding:   t.Rebuilding,
			SlowDisk:     t.SlowReceiver && len(jobs.FullReceivers(&top.Placement, m.IsFull)) == 0,
		}}
	}
}

// fillProblems adds the node's problems, and the first reason for which clients should use another node.
func (s *Reporter) fillProblems(out *api.Status) {
	splits := s.Members.SplitDetector
	out.ForeignAddresses = splits.ForeignAddresses()
	out.Split = splits.FindSplit()
	out.RejectReason = s.RejectReason()
	if out.RejectReason == "" && out.Split != nil && splits.IsOutnumbered() {
		out.RejectReason = out.Split.Text()
	}
	out.NodeHealth = finding.NewNodeHealth(verdict.ListLoadFindings(s.Health.Findings()))
	// A stalled node sends its clients elsewhere only if the quorums can do without it (CanSkip). Otherwise writes fail
	// through every node, and its clients stay, because reads work.
	if out.RejectReason == "" && out.NodeHealth.IsStalled(out.Node) && s.Health.Peers().CanSkip(s.Self) {
		out.RejectReason = "this node is slow: " + out.NodeHealth.Findings[0].Text() // Its own entry is first
	}
	out.Problem = stats.JoinProblems(out)
}

// faultTolerance computes how many more failures the cluster tolerates.
func (s *Reporter) faultTolerance(top *topology.Topology) *api.FaultTolerance {
	m, load := s.Members, verdict.ListLoadFindings(s.Health.Findings())
	return verdict.NewFaultTolerance(top, m.ServingFunc(top), m.IsFull, m.StoreFaults(), load...)
}

// servingFunc is like Membership.ServingFunc, but is false for a node that reports that it cannot serve.
func (s *Reporter) servingFunc(top *topology.Topology, faults api.ClusterFaults) func(kv.NodeID) bool {
	isServing := s.Members.ServingFunc(top)
	return func(id kv.NodeID) bool { return isServing(id) && faults[id].CanServe() }
}

// peerLinks describes the connections to the other members, in order of node ID.
func (s *Reporter) peerLinks(top *topology.View) []api.Link {
	others := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool { return id == s.Self })
	return stats.Links(others, s.Members.IsReachable, s.Members.Network().RoundTrip, s.Port)
}
