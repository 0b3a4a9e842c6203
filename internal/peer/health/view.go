package health

import (
	"slices"

	"unkai"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// view is the immutable result of one run of the slowness detector: which nodes are slow, and which of
// them requests avoid. Requests load it without a lock.
type view struct {
	findings []slowness.Finding
	members  memberStates
	avoidance
}

// memberStates holds the inputs of an avoidance, which is too costly to compute in every step. The
// lists are sorted.
type memberStates struct {
	epoch   unkai.Epoch
	up      []unkai.NodeID // See canRespond
	slow    []unkai.NodeID
	stalled []unkai.NodeID // A subset of slow
}

func (s *memberStates) equal(o *memberStates) bool {
	return s.epoch == o.epoch && slices.Equal(s.up, o.up) && slices.Equal(s.slow, o.slow) && slices.Equal(s.stalled, o.stalled)
}

// avoidance describes the slow nodes that requests avoid.
type avoidance struct {
	avoided    []unkai.NodeID
	hasQuorums bool           // Every bucket has its quorums without them
	receivers  []unkai.NodeID // Those to which a job copies buckets
}

// planAvoidance avoids all slow nodes. If the quorums need some of them, and there are stalled nodes that the
// quorums can spare, it avoids only the stalled ones, because the others still respond in time.
func (s *memberStates) planAvoidance(top *topology.Placement) avoidance {
	all := s.avoidNodes(top, s.slow)
	if !all.hasQuorums && len(s.stalled) > 0 {
		if stalled := s.avoidNodes(top, s.stalled); stalled.hasQuorums {
			return stalled
		}
	}
	return all
}

func (s *memberStates) avoidNodes(top *topology.Placement, ids []unkai.NodeID) avoidance {
	health := top.Health(func(id unkai.NodeID) bool {
		_, isUp := slices.BinarySearch(s.up, id)
		_, isAvoided := slices.BinarySearch(ids, id)
		return isUp && !isAvoided
	})
	return avoidance{
		avoided:    ids,
		hasQuorums: health.CountUnavailable() == 0,
		receivers:  slices.DeleteFunc(slices.Clone(ids), func(id unkai.NodeID) bool { return !isReceiver(top, id) }),
	}
}

// Findings returns the nodes that are not healthy. The caller must not modify the result.
func (m *Monitor) Findings() []slowness.Finding { return m.view.Load().findings }

// IsSlow reports whether requests should prefer other replicas to a node, which may be this one.
func (m *Monitor) IsSlow(id unkai.NodeID) bool { return slices.Contains(m.view.Load().avoided, id) }

// IsStalled reports whether a node is too slow to acknowledge writes.
func (m *Monitor) IsStalled(id unkai.NodeID) bool {
	return slices.ContainsFunc(m.Findings(), func(f slowness.Finding) bool { return f.Node == id && f.Stalled })
}

// IsBusy reports whether a peer waits long for a CPU, but is neither starved nor stalled. Its load may then be
// the only reason why it is slow.
func (m *Monitor) IsBusy(id unkai.NodeID) bool {
	return slices.Contains(*m.busyPeers.Load(), id) && !m.IsStalled(id)
}

// hasNewBusyFailover reports whether a peer has become both slow and busy since the last call.
func (m *Monitor) hasNewBusyFailover() (isNew bool) {
	previous := m.slowBusyPeers
	m.slowBusyPeers = nil
	for _, id := range m.view.Load().avoided {
		if m.IsBusy(id) {
			m.slowBusyPeers = append(m.slowBusyPeers, id)
			isNew = isNew || !slices.Contains(previous, id)
		}
	}
	return isNew
}

// CanSkip reports whether a node is slow and no bucket needs it. Work that spans many buckets then
// treats the node as down.
// A migration cannot finish while its receiver counts as down, so a receiver is skipped only if it is stalled.
func (m *Monitor) CanSkip(id unkai.NodeID) bool {
	v := m.view.Load()
	return v.hasQuorums && slices.Contains(v.avoided, id) && (!slices.Contains(v.receivers, id) || m.IsStalled(id))
}

// publish replaces the view, and reports whether a handover starts. One also starts when an avoided
// node returns, because that node still coordinates its keys. The absentees count as slow without a
// finding; see slowness.Detector.Absentees.
//
// In a handover, another replica starts to coordinate a node's keys. An absentee is a disconnected node that
// would be slow if it returned now.
func (m *Monitor) publish(top *topology.Placement, findings []slowness.Finding, absentees []unkai.NodeID) bool {
	old := m.view.Load()
	if len(old.findings)+len(old.members.slow)+len(findings)+len(absentees) == 0 {
		return false
	}
	v := &view{findings: findings, members: memberStates{epoch: top.Epoch}}
	for _, f := range findings {
		if _, isMember := top.Node(f.Node); !isMember || !f.IsSlow() {
			continue
		}
		v.members.slow = append(v.members.slow, f.Node)
		if f.Stalled {
			v.members.stalled = append(v.members.stalled, f.Node)
		}
		if !slices.ContainsFunc(old.findings, func(o slowness.Finding) bool { return o.Node == f.Node && o.IsSlow() }) {
			m.log.Warn("a node is slow; requests avoid it", "node", f.Node.String(), "cause", f.Cause.String(),
				"hint", "check that node's disk, CPU limit or network; it gets its work back automatically")
		}
	}
	for _, f := range old.findings {
		if f.IsSlow() && !slices.Contains(v.members.slow, f.Node) && m.isUp(f.Node) {
			m.log.Info("a node is no longer slow", "node", f.Node.String())
		}
	}
	v.members.slow = append(v.members.slow, absentees...)
	slices.Sort(v.members.stalled)
	slices.Sort(v.members.slow)
	v.members.slow = slices.Compact(v.members.slow)
	if len(v.members.slow) > 0 {
		v.members.up = slices.DeleteFunc(top.NodeIDs(), func(id unkai.NodeID) bool { return !m.canRespond(id) })
		v.avoidance = old.avoidance
		if !v.members.equal(&old.members) {
			v.avoidance = v.members.planAvoidance(top)
		}
	}
	m.view.Store(v)
	return !slices.Equal(v.avoided, old.avoided) || !slices.Equal(v.members.up, old.members.up)
}

// isReceiver reports whether a running or queued migration copies buckets to a node.
// Replica sets refer to a node by its seat, which is its Paxos proposer ID (unkai.Seat).
func isReceiver(top *topology.Placement, id unkai.NodeID) bool {
	n, _ := top.Node(id)
	return slices.ContainsFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool {
		return !slices.Contains(s.Replicas, n.Seat) && (slices.Contains(s.Joining, n.Seat) || slices.Contains(s.Queued, n.Seat))
	})
}

func (m *Monitor) isUp(id unkai.NodeID) bool { return id == m.self || m.network.IsAlive(id) }

// canRespond reports whether a node can be part of a quorum. A node that is starting is connected, but rejects
// requests. A gateway cannot tell.
func (m *Monitor) canRespond(id unkai.NodeID) bool {
	isStarting := id != m.self && m.isServing != nil && !m.isServing(id)
	return m.isUp(id) && !isStarting
}

// Disruptions returns a counter that rises when requests start or stop avoiding a node. It keeps rising
// while any node avoids this one, because that node's writes do not wait for it.
func (m *Monitor) Disruptions() uint32 { return m.disruptions.Load() }

type fastNetwork struct {
	peer.Network
	monitor *Monitor
}

// SkipSlow returns a network whose IsAlive is false for the nodes that CanSkip reports.
func (m *Monitor) SkipSlow(network peer.Network) peer.Network { return fastNetwork{network, m} }

func (n fastNetwork) IsAlive(id unkai.NodeID) bool {
	return n.Network.IsAlive(id) && !n.monitor.CanSkip(id)
}
