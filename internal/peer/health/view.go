package health

import (
	"slices"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// view is an immutable result of one step.
type view struct {
	findings []slowness.Finding
	slow     []unkai.NodeID
	// The next two fields follow from slow, epoch and fast.
	hasQuorums bool           // Every bucket has its quorums without the slow nodes
	receivers  []unkai.NodeID // The slow nodes to which a job copies buckets
	epoch      unkai.Epoch
	fast       []unkai.NodeID
}

// Findings returns the nodes that are not healthy. The caller must not modify the result.
func (m *Monitor) Findings() []slowness.Finding { return m.view.Load().findings }

// IsSlow reports whether requests should prefer other replicas to a node, which may be this one.
func (m *Monitor) IsSlow(id unkai.NodeID) bool { return slices.Contains(m.view.Load().slow, id) }

// IsStalled reports whether a node is too slow to acknowledge writes.
func (m *Monitor) IsStalled(id unkai.NodeID) bool {
	return slices.ContainsFunc(m.Findings(), func(f slowness.Finding) bool { return f.Node == id && f.Stalled })
}

// CanSkip reports whether a node is slow and no bucket needs it. Work that spans many buckets then
// treats the node as down.
func (m *Monitor) CanSkip(id unkai.NodeID) bool {
	v := m.view.Load()
	return v.hasQuorums && slices.Contains(v.slow, id) && (!slices.Contains(v.receivers, id) || m.IsStalled(id))
}

// publish replaces the view, and reports whether the slow nodes have changed.
func (m *Monitor) publish(top *topology.Topology, findings []slowness.Finding) bool {
	old := m.view.Load()
	if len(old.findings)+len(findings) == 0 {
		return false
	}
	v := &view{findings: findings, epoch: top.Epoch}
	for _, f := range findings {
		if _, isMember := top.Node(f.Node); !isMember || !f.IsSlow() {
			continue
		}
		v.slow = append(v.slow, f.Node)
		if !slices.ContainsFunc(old.findings, func(o slowness.Finding) bool { return o.Node == f.Node && o.Cause == f.Cause }) {
			m.log.Warn("a node is slow; requests avoid it", "node", f.Node.String(), "cause", f.Cause.String(),
				"hint", "check that node's disk, CPU limit or network; it gets its work back automatically")
		}
	}
	for _, id := range old.slow {
		if !slices.Contains(v.slow, id) && m.isUp(id) {
			m.log.Info("a node is no longer slow", "node", id.String())
		}
	}
	if len(v.slow) > 0 {
		isFast := func(id unkai.NodeID) bool { return m.isUp(id) && !slices.Contains(v.slow, id) }
		v.fast = slices.DeleteFunc(top.NodeIDs(), func(id unkai.NodeID) bool { return !isFast(id) })
		v.hasQuorums = old.hasQuorums
		v.receivers = old.receivers
		if v.epoch != old.epoch || !slices.Equal(v.fast, old.fast) || !slices.Equal(v.slow, old.slow) {
			v.receivers = slices.DeleteFunc(slices.Clone(v.slow), func(id unkai.NodeID) bool { return !isReceiver(top, id) })
			health := top.Health(isFast)
			v.hasQuorums = health.CountUnavailable() == 0
		}
	}
	m.view.Store(v)
	return !slices.Equal(v.slow, old.slow)
}

func isReceiver(top *topology.Topology, id unkai.NodeID) bool {
	n, _ := top.Node(id)
	return slices.ContainsFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool {
		return !slices.Contains(s.Replicas, n.Seat) && (slices.Contains(s.Joining, n.Seat) || slices.Contains(s.Queued, n.Seat))
	})
}

func (m *Monitor) isUp(id unkai.NodeID) bool { return id == m.self || m.network.IsAlive(id) }

// handoverTime is how long processes may disagree after a node has become slow or has recovered.
const handoverTime = 1500 * time.Millisecond

// handover tracks that period.
type handover struct {
	isActive atomic.Bool
	until    time.Duration // Only Run uses it
}

func (h *handover) update(now time.Duration, restart bool) {
	if restart {
		h.until = now + handoverTime
	}
	h.isActive.Store(now < h.until)
}

// InHandover reports whether another node may be coordinating this node's keys because of slowness.
func (m *Monitor) InHandover() bool { return m.handover.isActive.Load() }

type fastNetwork struct {
	peer.Network
	monitor *Monitor
}

// SkipSlow returns a network whose IsAlive is false for the nodes that CanSkip reports.
func (m *Monitor) SkipSlow(network peer.Network) peer.Network { return fastNetwork{network, m} }

func (n fastNetwork) IsAlive(id unkai.NodeID) bool {
	return n.Network.IsAlive(id) && !n.monitor.CanSkip(id)
}
