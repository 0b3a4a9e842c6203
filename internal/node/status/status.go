// Package status answers how a process and its cluster are: to operators, to monitors, and to
// whoever asks for memcached's stats.
package status

import (
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/certs"
	"unkai/internal/clock"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/memcache"
	"unkai/internal/peer"
	"unkai/internal/stats"
)

// Reporter tells how a node and its cluster are. Set the fields, then use it.
type Reporter struct {
	Members *Members
	Jobs    *jobs.Operator
	Port    *peer.Transport // for other nodes; nil: they are reached otherwise
	Remotes *replica.Remotes
	// Address is where other nodes find this one.
	Address func() string
	// RejectReason is why new clients are refused though this node takes part; else "".
	RejectReason func() string
	Version      string
	MaxConns     int
	// Settings are what stats settings shows of the configuration.
	Settings []memcache.Stat
	Clock    *clock.Clock
	Certs    *certs.Store // nil without TLS

	history history
}

// NotReadyReason is why the node does not serve, or "".
func (n *Members) NotReadyReason() string {
	if why := n.self.Phase(); why != "" || !n.IsQuarantined() {
		return why
	}
	return membership.ErrQuarantined.Error()
}

// Status returns the node's status for /v1/status and the metrics.
func (s *Reporter) Status() api.Status {
	m, self := s.Members, &s.Members.self
	out := stats.NewStatus(s.Version, time.Duration(s.Clock.Monotonic())*time.Millisecond, m.NotReadyReason(), s.Certs.Status())
	out.Node, out.StoreKind, out.Sync = self.ID.String(), self.Store, self.Sync
	out.Addresses = api.Addresses{Listen: self.Listen, Peer: s.Address(), HTTP: self.HTTP}
	if !out.Ready {
		return out
	}
	top := m.Topology()
	s.fillLocal(&out, top)
	node, _ := top.Node(self.ID)
	out.Zone, out.Incarnation, out.Epoch, out.Buckets = node.Zone, uint32(node.Incarnation), uint32(top.Epoch), top.Buckets
	n, r, w := top.Quorum()
	out.Quorum = &api.Quorum{N: n, R: r, W: w}
	out.Clock, out.ForeignAddresses = new(s.Clock.Status()), m.ForeignAddresses()
	problem := m.Problem()
	if out.RejectReason = s.RejectReason(); out.RejectReason == "" && m.IsOutnumbered() {
		out.RejectReason = problem
	}
	out.Problem = stats.JoinProblems(problem, &out)
	all := s.Jobs.DescribeJobs(top)
	out.Job, out.AutoReplaceSeconds, out.Forecasts = all.Running, &all.AutoReplaceSeconds, m.Forecasts()
	out.FaultTolerance, out.Links = api.NewFaultTolerance(top, m.ServingFunc(top), m.IsFull), s.links(top)
	if top.HasNamespaces() {
		out.Namespaces = jobs.DescribeNamespaces(top, out.FaultTolerance, self.Components().KeyCounter.Report().Stats)
	} else {
		out.Eventual = nil
	}
	if t := &out.Throttle; out.Job != nil && t.Limit > 0 {
		out.Job.Throttled = []api.ThrottledNode{{Node: out.Node, Rate: t.Limit, LatencyRatio: t.LatencyRatio, SlowDisk: t.SlowReceiver && len(jobs.FullReceivers(top, m.IsFull)) == 0}}
	}
	return out
}

// fillLocal sets the parts of a status that count this node's own work. The components must be open.
func (s *Reporter) fillLocal(out *api.Status, top *topology.Topology) {
	self := &s.Members.self
	self.Components().FillStatus(out)
	out.Store.Kind, out.Store.Sync, out.Clients.MaxConnections = self.Store, self.Sync, s.MaxConns
	m, counters := out.Manager, s.Members.ManagerStats()
	m.IsManager, m.IsLeader = slices.Contains(top.Managers, self.ID), m.LeaderSince != 0
	m.Rounds, m.TopologyChanges, m.TopologyChangedAt = counters.Rounds, counters.TopologyChanges, counters.ChangedAt
}

// links are the ways to the other members, by ascending id.
func (s *Reporter) links(top *topology.Topology) []api.Link {
	others := slices.DeleteFunc(top.NodeIDs(), func(id unkai.NodeID) bool { return id == s.Members.self.ID })
	return stats.Links(others, s.Members.IsReachable, s.Members.RoundTripTime, s.Port)
}
