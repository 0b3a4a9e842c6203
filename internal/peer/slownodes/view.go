package slownodes

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
)

// Members supplies the parts of a nodestate.View that the detector does not measure. The owner must call
// Monitor.NotifyChange after a result of IsAlive, IsServing or IsFull has changed, unless the network reports that.
// The functions must not load a View.
type Members struct {
	// Topology returns nil while the process has none.
	Topology func() *topology.Topology
	IsAlive  func(kv.NodeID) bool
	// IsServing reports whether a peer has finished starting and is not stopping. It is nil at a gateway.
	IsServing func(kv.NodeID) bool
	// IsFull and ReusesSpace set the fields of nodestate.Peer. IsFull is nil at a gateway.
	IsFull      func(kv.NodeID) bool
	ReusesSpace bool
}

// verdicts is the immutable result of one step.
type verdicts struct {
	findings  []slowness.Finding
	absentees []kv.NodeID // Were late when they disconnected, and so count as slow as soon as they return
	busy      []kv.NodeID // Sorted; see slowness.Detector.BusyPeers
	awareness slowness.Awareness
}

func (v *verdicts) lookUp(id kv.NodeID) slowness.Verdict {
	for _, f := range v.findings {
		if f.Node == id {
			return f.Verdict
		}
	}
	return slowness.Verdict{}
}

// publishedView is a view with the inputs that it reflects.
type publishedView struct {
	*nodestate.View
	top     *topology.Topology
	changes uint64 // Monitor.changes before the inputs were read
}

// SetMembers must be called once, before the first call of Peers or Run.
func (m *Monitor) SetMembers(members Members) { m.members = members }

// NotifyChange makes the next call of Peers read its inputs again. It takes no lock.
func (m *Monitor) NotifyChange() { m.changes.Add(1) }

// Peers returns the current view. It reflects the current topology, and every change that NotifyChange has reported.
// It takes no lock unless it is the first call after such a change.
func (m *Monitor) Peers() *nodestate.View {
	if v := m.view.Load(); m.isCurrent(v) {
		return v.View
	}
	return m.refreshView()
}

func (m *Monitor) isCurrent(v *publishedView) bool {
	return v.changes == m.changes.Load() && v.top == m.members.Topology()
}

func (m *Monitor) refreshView() *nodestate.View {
	m.viewMu.Lock()
	defer m.viewMu.Unlock()
	old := m.view.Load()
	if m.isCurrent(old) {
		return old.View
	}
	next := &publishedView{View: old.View, changes: m.changes.Load(), top: m.members.Topology()}
	if next.top != nil {
		list := m.describeMembers(next.top)
		// Reuse an unchanged view, because nodestate.New visits every bucket while a node is slow.
		if next.top != old.top || !slices.Equal(list, old.Peers()) {
			next.View = nodestate.New(&next.top.Placement, list)
		}
	}
	if hasFailover(old.View, next.View) {
		m.disruptions.Add(1)
	}
	m.view.Store(next)
	return next.View
}

func (m *Monitor) describeMembers(top *topology.Topology) []nodestate.Peer {
	v := m.verdicts.Load()
	isSelfSlow := v.lookUp(m.self).IsSlow()
	ids := top.NodeIDs()
	list := make([]nodestate.Peer, len(ids))
	for i, id := range ids {
		_, isBusy := slices.BinarySearch(v.busy, id)
		list[i] = nodestate.Peer{
			ID:          id,
			State:       m.findState(v, id),
			Busy:        isBusy,
			Full:        m.members.IsFull != nil && m.members.IsFull(id),
			ReusesSpace: m.members.ReusesSpace,
			Unaware:     isSelfSlow && id != m.self && !v.awareness.Includes(id),
		}
	}
	return list
}

func (m *Monitor) findState(v *verdicts, id kv.NodeID) nodestate.State {
	switch verdict := v.lookUp(id); {
	case !m.isUp(id):
		return nodestate.Down
	case verdict.Stalled:
		return nodestate.Stalled
	case verdict.IsSlow() || slices.Contains(v.absentees, id):
		return nodestate.Slow
	case id != m.self && !m.isServing(id):
		return nodestate.Starting
	}
	return nodestate.Healthy
}

func (m *Monitor) isUp(id kv.NodeID) bool { return id == m.self || m.members.IsAlive(id) }

func (m *Monitor) isServing(id kv.NodeID) bool {
	return m.members.IsServing == nil || m.members.IsServing(id)
}

// hasFailover reports whether a node has become slow, or has left that state.
func hasFailover(old, next *nodestate.View) bool {
	return old != next && slices.ContainsFunc(next.Peers(), func(p nodestate.Peer) bool {
		was := old.State(p.ID)
		return was != p.State && (was.IsSlow() || p.State.IsSlow())
	})
}

// Disruptions returns a counter that rises when requests start or stop avoiding a node. It keeps rising
// while any node avoids this one, because that node's writes do not wait for it.
func (m *Monitor) Disruptions() uint32 { return m.disruptions.Load() }

// Findings returns the nodes that are slow or report a [slowness.Load]. The caller must not modify the result.
func (m *Monitor) Findings() []slowness.Finding { return m.verdicts.Load().findings }

// publish applies the result of a step. It reports whether a peer has become both slow and busy.
func (m *Monitor) publish(next *verdicts) (isBusyFailover bool) {
	m.logChanges(m.verdicts.Swap(next), next)
	m.NotifyChange()
	previous := m.slowBusyPeers
	m.slowBusyPeers = nil
	for _, p := range m.Peers().Peers() {
		if p.State.IsSlow() && p.Busy {
			m.slowBusyPeers = append(m.slowBusyPeers, p.ID)
			isBusyFailover = isBusyFailover || !slices.Contains(previous, p.ID)
		}
	}
	return isBusyFailover
}

// assumeShortage makes all members busy until the next step. It runs when that step waits for a CPU. The step could
// otherwise report the shortage only after writes have timed out.
func (m *Monitor) assumeShortage() {
	last := m.verdicts.Load()
	next := *last
	next.busy = m.members.Topology().NodeIDs()
	if m.verdicts.CompareAndSwap(last, &next) {
		m.NotifyChange()
	}
}

func (m *Monitor) logChanges(old, next *verdicts) {
	for _, f := range next.findings {
		_, isMember := m.members.Topology().Node(f.Node)
		if isMember && f.IsSlow() && !old.lookUp(f.Node).IsSlow() {
			m.log.Warn("a node is slow; requests avoid it", "node", f.Node.String(), "cause", f.Cause.String(),
				"hint", "check that node's disk, CPU limit or network; it gets its work back automatically")
		}
	}
	for _, f := range old.findings {
		if f.IsSlow() && !next.lookUp(f.Node).IsSlow() && m.isUp(f.Node) {
			m.log.Info("a node is no longer slow", "node", f.Node.String())
		}
	}
}
