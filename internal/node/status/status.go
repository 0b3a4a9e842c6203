// Package status answers how a process and its cluster are: to operators, to monitors, and to
// whoever asks for memcached's stats.
package status

import (
	"slices"
	"time"

	"unkai"
	"unkai/internal/admin"
	"unkai/internal/api"
	"unkai/internal/clock"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/memcache"
	"unkai/internal/peer"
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

	history history
}

// NotReadyReason is why the node does not serve, or "".
func (n *Members) NotReadyReason() string {
	if why := n.self.Phase(); why != "" || !n.IsQuarantined() {
		return why
	}
	return membership.ErrQuarantined.Error()
}

// Snapshot is what the node says of itself.
func (s *Reporter) Snapshot() admin.Snapshot {
	m, self := s.Members, &s.Members.self
	out := admin.Snapshot{
		Version: s.Version, Uptime: time.Duration(s.Clock.Monotonic()) * time.Millisecond, Node: self.ID,
		Listen: self.Listen, Peer: s.Address(), HTTP: self.HTTP, StoreKind: self.Store, Sync: self.Sync, State: m.NotReadyReason(),
	}
	if out.State != "" {
		return out
	}
	p, top := self.Components(), m.Topology()
	node, _ := top.Node(self.ID)
	out.Problem, out.RejectReason, out.Zone = m.Problem(), s.RejectReason(), node.Zone
	out.Clock, out.ForeignAddresses = s.Clock.Status(), m.ForeignAddresses()
	if out.RejectReason == "" && m.IsOutnumbered() {
		out.RejectReason = out.Problem
	}
	out.Incarnation, out.Epoch, out.Buckets = node.Incarnation, top.Epoch, top.Buckets
	out.N, out.R, out.W = top.Quorum()
	all := s.Jobs.DescribeJobs(top)
	out.Job, out.AutoReplaceSeconds, out.Forecasts = all.Running, all.AutoReplaceSeconds, m.Forecasts()
	out.Store, out.MaxConns = p.Engine.Stats(), s.MaxConns
	if p.Clients != nil {
		out.Clients = p.Clients.Stats()
	}
	out.FaultTolerance, out.Links = api.NewFaultTolerance(top, m.ServingFunc(top), m.IsFull), s.links(top)
	out.Manager, out.Operations, out.Repair = s.deciding(p, top), p.operations(), p.repair(s.Clock.Now())
	if top.HasNamespaces() {
		out.Namespaces, out.Eventual = jobs.DescribeNamespaces(top, out.FaultTolerance, p.KeyCounter.Report().Stats), p.always()
	}
	out.UnreadableValues = p.Indexes.UnreadableValues()
	c := p.Coordinator.Stats()
	out.Rounds = admin.RoundStats{Shared: c.Shared, Expired: c.Expired, Retried: c.Retried, Timeouts: c.Timeouts}
	reads, writes := p.Throttle.RecentLatency()
	out.Latencies = api.Latencies{Reads: api.NewLatency(reads.Batches, reads.P99), Writes: api.NewLatency(writes.Batches, writes.P99)}
	now := p.Throttle.State()
	out.Throttle = admin.ThrottleStats{Throughput: now.Throughput, Limit: now.RateLimit, LatencyRatio: now.LatencyRatio}
	if out.Job != nil && now.RateLimit > 0 {
		out.Job.Throttled = []api.ThrottledNode{{Node: self.ID.String(), Rate: now.RateLimit, LatencyRatio: now.LatencyRatio, SlowDisk: now.SlowReceiver && len(jobs.FullReceivers(top, m.IsFull)) == 0}}
	}
	return out
}

// links are the ways to the other members, by ascending id.
func (s *Reporter) links(top *topology.Topology) []api.Link {
	others := slices.DeleteFunc(top.NodeIDs(), func(id unkai.NodeID) bool { return id == s.Members.self.ID })
	return LinkStats(others, s.Members.IsReachable, s.Members.RoundTripTime, s.Port)
}

// deciding is what the node does as a manager.
func (s *Reporter) deciding(p *Components, top *topology.Topology) api.ManagerStatus {
	d, leads := s.Members.ManagerStats(), p.Controller.LeaderSince()
	return api.ManagerStatus{
		IsManager: slices.Contains(top.Managers, s.Members.self.ID), IsLeader: leads != 0, LeaderSince: leads,
		Rounds: d.Rounds, TopologyChanges: d.TopologyChanges, TopologyChangedAt: d.ChangedAt,
	}
}
