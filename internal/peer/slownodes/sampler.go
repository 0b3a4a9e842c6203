package slownodes

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/slowness"
	"unkai/internal/peer"
)

// sampler times one request to a peer at a time. Slow requests last longer, so it rarely misses them.
//
// It takes the place of the request's callback, and records the latency if the response is late. A late
// request makes the monitor suspect the peer, and check it.
// A request is late once it is older than Monitor.lateAfter.
type sampler struct {
	monitor    *Monitor
	sentAt     atomic.Int64  // Of the sampled request; 0 if there is none
	done       peer.Callback // Of that request
	maxLatency atomic.Int64  // Of the late requests since the last step
}

type sampledNetwork struct {
	peer.Network
	monitor *Monitor
}

// Sample returns a network whose requests the monitor times. Use it for the requests of clients.
func (m *Monitor) Sample(network peer.Network) peer.Network { return &sampledNetwork{network, m} }

// Call times c if no other request to that node is being timed. It replaces c.Done until c completes.
func (n *sampledNetwork) Call(to kv.NodeID, c *peer.Call) {
	m := n.monitor
	switch s := (*m.samplers.Load())[to]; {
	case s == nil:
		m.wakeIfIdle()
	case s.sentAt.Load() == 0 && s.sentAt.CompareAndSwap(0, int64(m.now())+1): // The time must not be 0
		s.done = c.Done
		c.Done = s
		if !m.hasSamples.Load() {
			m.hasSamples.Store(true)
			m.wakeIfIdle()
		}
	}
	n.Network.Call(to, c)
}

func (s *sampler) CallDone(c *peer.Call) {
	if latency := s.measureLateness(); latency > s.maxLatency.Load() {
		s.maxLatency.Store(latency)
	}
	c.Done = s.done
	s.done = nil
	s.sentAt.Store(0)
	c.Done.CallDone(c)
}

// measureLateness returns the age of the sampled request if it is late, and otherwise 0.
func (s *sampler) measureLateness() int64 {
	if sentAt := s.sentAt.Load(); sentAt != 0 {
		if age := int64(s.monitor.now()) - sentAt; age > s.monitor.lateAfter.Load() {
			return age
		}
	}
	return 0
}

// appendLateRequests appends the highest latency of each member that has had a late request since the last step,
// including one that is still in flight. A step calls it only if hasSamples was set, and clears that flag first. A
// request in flight therefore sets the flag again, so that the next step examines it too.
func (m *Monitor) appendLateRequests(late []slowness.LateRequest, members []kv.NodeID) []slowness.LateRequest {
	samplers := *m.samplers.Load()
	for _, id := range members {
		s := samplers[id]
		if s.sentAt.Load() != 0 {
			m.hasSamples.Store(true)
		}
		if latency := max(s.measureLateness(), s.maxLatency.Swap(0)); latency > 0 {
			late = append(late, slowness.LateRequest{To: id, Latency: time.Duration(latency).Milliseconds()})
		}
	}
	return late
}

// syncSamplers creates a sampler for each new member.
func (m *Monitor) syncSamplers(members []kv.NodeID) {
	old := *m.samplers.Load()
	if !slices.ContainsFunc(members, func(id kv.NodeID) bool { return old[id] == nil }) {
		return
	}
	samplers := make(map[kv.NodeID]*sampler, len(members))
	for _, id := range members {
		samplers[id] = cmp.Or(old[id], &sampler{monitor: m})
	}
	m.samplers.Store(&samplers)
}
