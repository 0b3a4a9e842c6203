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
	"unkai/internal/core/topology"
	"unkai/internal/memcache"
	"unkai/internal/node/jobs"
	"unkai/internal/node/membership"
	"unkai/internal/node/replica"
	"unkai/internal/peer"
)

// Status tells how a node and its cluster are. Set the fields, then use it.
type Status struct {
	Members *Nodes
	Jobs    *jobs.Operator
	Port    *peer.Port // for other nodes; nil: they are reached otherwise
	Remotes *replica.Remotes
	// Address is where other nodes find this one.
	Address func() string
	// Refuses is why new clients are refused though this node takes part; else "".
	Refuses  func() string
	Version  string
	MaxConns int
	// Settings are what stats settings shows of the configuration.
	Settings []memcache.Stat
	Clock    *clock.Clock

	history history
}

// Unready is why the node does not serve, or "".
func (n *Nodes) Unready() string {
	if why := n.self.Phase(); why != "" || !n.Quarantined() {
		return why
	}
	return membership.ErrQuarantined.Error()
}

// Snapshot is what the node says of itself.
func (s *Status) Snapshot() admin.Snapshot {
	m, self := s.Members, &s.Members.self
	out := admin.Snapshot{
		Version: s.Version, Uptime: time.Duration(s.Clock.Monotonic()) * time.Millisecond, Node: self.ID,
		Listen: self.Listen, Peer: s.Address(), HTTP: self.HTTP, Kind: self.Store, Sync: self.Sync, State: m.Unready(),
	}
	if out.State != "" {
		return out
	}
	p, top := self.Parts(), m.Topology()
	node, _ := top.Node(self.ID)
	out.Problem, out.Refuses, out.Zone = m.Problem(), s.Refuses(), node.Zone
	out.Clock, out.ForeignAddresses = s.Clock.Status(), m.ForeignAddresses()
	if out.Refuses == "" && m.Outnumbered() {
		out.Refuses = out.Problem
	}
	out.Incarnation, out.Epoch, out.Buckets = node.Incarnation, top.Epoch, top.Buckets
	out.N, out.R, out.W = top.Quorum()
	all := s.Jobs.Describe(top)
	out.Job, out.AutoReplace, out.Prospects = all.Running, all.AutoReplace, m.Forecasts()
	out.Store, out.MaxConns = p.Engine.Stats(), s.MaxConns
	if p.Clients != nil {
		out.Clients = p.Clients.Stats()
	}
	out.Survival, out.Links = api.NewSurvival(top, m.Serves(top), m.Full), s.links(top)
	out.Deciding, out.Operations, out.Repair = s.deciding(p, top), p.operations(), p.repair(s.Clock.Now())
	if top.HasRegimes() {
		out.Namespaces, out.Always = jobs.DescribeNamespaces(top, out.Survival, p.Counter.Report().Figures), p.always()
	}
	out.UnreadableValues = p.Indexes.Unreadable()
	c := p.Coordinator.Stats()
	out.Rounds = admin.Rounds{Shared: c.Shared, Expired: c.Expired, Retried: c.Retried, Timeouts: c.Timeouts}
	reads, writes := p.Pacer.Recent()
	out.Latencies = api.Latencies{Reads: api.NewLatency(reads.Batches, reads.Slowest), Writes: api.NewLatency(writes.Batches, writes.Slowest)}
	now := p.Pacer.State()
	out.Copying = admin.Copying{Speed: now.Speed, Limit: now.Rate, Strain: now.LatencyRatio}
	if out.Job != nil && now.Rate > 0 {
		out.Job.Slowed = []api.Slowed{{Node: self.ID.String(), Rate: now.Rate, Strain: now.LatencyRatio, Disk: now.Slow && len(jobs.Crammed(top, m.Full)) == 0}}
	}
	return out
}

// links are the ways to the other members, by ascending id.
func (s *Status) links(top *topology.Topology) []api.Link {
	others := slices.DeleteFunc(top.IDs(), func(id unkai.NodeID) bool { return id == s.Members.self.ID })
	return Links(others, s.Members.Reachable, s.Members.RoundTrip, s.Port)
}

// deciding is what the node does as a manager.
func (s *Status) deciding(p *Parts, top *topology.Topology) api.Deciding {
	d, leads := s.Members.Decisions(), p.Steward.Works()
	return api.Deciding{
		Manager: slices.Contains(top.Managers, s.Members.self.ID), Lead: leads != 0, Leads: leads,
		Rounds: d.Rounds, Learned: d.Learned, Since: d.Since,
	}
}
