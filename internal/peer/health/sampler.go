package health

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// gatewayPollInterval is how often a gateway probes a node that it uses. Nodes cannot call a gateway
// to announce that they are slow.
const gatewayPollInterval = time.Second

// sampler times one request to a peer at a time. Slow requests last longer, so it rarely misses them.
type sampler struct {
	monitor  *Monitor
	sentAt   atomic.Int64  // Of the sampled request; 0 if there is none
	done     peer.Callback // Of that request
	wasUsed  atomic.Bool
	wasLate  atomic.Bool
	polledAt time.Duration // Only Run uses it
}

type sampledNetwork struct {
	peer.Network
	monitor *Monitor
}

// Sample returns a network whose requests the monitor times. Use it for the requests of clients.
func (m *Monitor) Sample(network peer.Network) peer.Network { return &sampledNetwork{network, m} }

func (n *sampledNetwork) Call(to unkai.NodeID, c *peer.Call) {
	m := n.monitor
	switch s := (*m.samplers.Load())[to]; {
	case s == nil:
		m.wakeIfIdle()
	case s.sentAt.Load() == 0 && s.sentAt.CompareAndSwap(0, int64(m.now())+1):
		s.done = c.Done
		c.Done = s
		if !s.wasUsed.Load() {
			s.wasUsed.Store(true)
			m.wakeIfIdle()
		}
	}
	n.Network.Call(to, c)
}

func (s *sampler) CallDone(c *peer.Call) {
	if s.isLate() {
		s.wasLate.Store(true)
	}
	c.Done = s.done
	s.done = nil
	s.sentAt.Store(0)
	c.Done.CallDone(c)
}

func (s *sampler) isLate() bool {
	sentAt := s.sentAt.Load()
	return sentAt != 0 && int64(s.monitor.now())-sentAt > s.monitor.lateAfter.Load()
}

// collectSamples returns the peers that need a probe, and whether any peer is in use.
func (m *Monitor) collectSamples(top *topology.Topology) (suspects []unkai.NodeID, isActive bool) {
	samplers := m.syncSamplers(top)
	_, isMember := top.Node(m.self)
	for _, n := range top.Nodes {
		s := samplers[n.ID]
		isUsed := s.wasUsed.Swap(false) || s.sentAt.Load() != 0
		isActive = isActive || isUsed
		if s.wasLate.Swap(false) || s.isLate() || isUsed && !isMember && m.now()-s.polledAt >= gatewayPollInterval {
			s.polledAt = m.now()
			suspects = append(suspects, n.ID)
		}
	}
	return suspects, isActive
}

// syncSamplers returns a sampler for each member.
func (m *Monitor) syncSamplers(top *topology.Topology) map[unkai.NodeID]*sampler {
	old := *m.samplers.Load()
	if !slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return old[n.ID] == nil }) {
		return old
	}
	samplers := make(map[unkai.NodeID]*sampler, len(top.Nodes))
	for _, n := range top.Nodes {
		samplers[n.ID] = cmp.Or(old[n.ID], &sampler{monitor: m})
	}
	m.samplers.Store(&samplers)
	return samplers
}
