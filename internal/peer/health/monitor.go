// Package health finds slow nodes. It times a sample of the clients' requests, probes the peers that
// respond late, and passes the measurements to core/slowness.
//
// The results affect only the choice among replicas, never a quorum. Reading them takes no lock.
// Run is one goroutine, and a second one writes the disk probes. Monitor.mu guards the detector, and
// is never held during I/O.
package health

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// The times between two steps.
const (
	urgentInterval = 50 * time.Millisecond  // With evidence of a slow node
	activeInterval = 100 * time.Millisecond // While clients send requests
	idleInterval   = time.Second
)

// idleDiskInterval is the time between disk probes without evidence.
const idleDiskInterval = 5 * time.Second

// Disk is a store whose latency can be measured; see store.DiskMeter.
type Disk interface {
	DiskLatency() time.Duration
	ProbeDisk()
}

// Sources are the inputs of a running Monitor.
type Sources struct {
	Topology func() *topology.Topology
	Disk     Disk                 // nil without a disk store
	Load     func() slowness.Load // nil at a gateway
}

// Monitor tracks the health of a cluster's nodes for one process.
type Monitor struct {
	self    unkai.NodeID
	network peer.Network
	log     *slog.Logger
	start   time.Time
	wakeup  wait.Signal
	isIdle  atomic.Bool

	samplers  atomic.Pointer[map[unkai.NodeID]*sampler]
	lateAfter atomic.Int64 // The latency from which a sampled request is late
	view      atomic.Pointer[view]
	handover  handover

	mu       sync.Mutex
	detector *slowness.Detector
}

// New returns a Monitor that responds to probes. Call it before the network starts.
func New(self unkai.NodeID, network peer.Network, log *slog.Logger) *Monitor {
	m := &Monitor{
		self:     self,
		network:  network,
		log:      log,
		start:    time.Now(),
		wakeup:   wait.NewSignal(),
		detector: slowness.NewDetector(self),
	}
	m.samplers.Store(&map[unkai.NodeID]*sampler{})
	m.view.Store(&view{})
	network.Handle(peer.MsgHealth, m)
	return m
}

func (m *Monitor) now() time.Duration { return time.Since(m.start) }

func (m *Monitor) wakeIfIdle() {
	if m.isIdle.Load() {
		m.wakeup.Notify()
	}
}

// Run updates the findings until ctx ends.
func (m *Monitor) Run(ctx context.Context, src Sources) {
	diskProbes := wait.NewSignal()
	defer close(diskProbes)
	if src.Disk != nil {
		go func() { // Run does not wait for it, because the disk may hang
			for range diskProbes {
				src.Disk.ProbeDisk()
			}
		}()
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	var in slowness.Input
	for due, diskDue := m.now(), m.now()+idleDiskInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-m.wakeup:
		}
		in.Lag = max(m.now()-due, 0).Milliseconds()
		plan, isActive := m.step(src, &in)
		if plan.ProbeDisk || m.now() >= diskDue {
			diskDue = m.now() + idleDiskInterval
			diskProbes.Notify()
		}
		interval := idleInterval
		if plan.IsUrgent {
			interval = urgentInterval
		} else if isActive {
			interval = activeInterval
		}
		m.isIdle.Store(interval == idleInterval)
		due = m.now() + interval
		timer.Reset(interval)
	}
}

// step runs the detector once. It also reports whether clients have sent requests since the last step.
func (m *Monitor) step(src Sources, in *slowness.Input) (plan slowness.Plan, isActive bool) {
	top := src.Topology()
	m.measure(src, top, in)
	suspects, isActive := m.collectSamples(top)
	m.mu.Lock()
	for _, id := range suspects {
		m.detector.Suspect(in.Now, id)
	}
	plan = m.detector.Step(*in)
	findings, isAvoided := m.detector.Findings(), m.detector.IsAvoided()
	absentees := m.detector.Absentees()
	m.mu.Unlock()

	// A forwarded operation takes up to three round trips.
	m.lateAfter.Store(int64(time.Millisecond) * (slowness.MinDelay + 3*plan.Distance))
	hasChanged := m.publish(top, findings, absentees)
	m.handover.update(m.now(), hasChanged || isAvoided)
	for _, id := range plan.Probes {
		m.sendProbe(id)
	}
	return plan, isActive
}

func (m *Monitor) measure(src Sources, top *topology.Topology, in *slowness.Input) {
	in.Now = m.now().Milliseconds()
	in.Disk = slowness.NoDisk
	if src.Disk != nil {
		in.Disk = src.Disk.DiskLatency().Milliseconds()
	}
	if src.Load != nil {
		in.Load = src.Load()
	}
	in.Peers = in.Peers[:0]
	zone := top.ZoneOf(m.self)
	for _, n := range top.Nodes {
		if n.ID == m.self {
			continue
		}
		p := slowness.Peer{ID: n.ID, BootID: m.network.BootID(n.ID), RoundTrip: -1, SameZone: n.Zone == zone}
		if roundTrip := m.network.RoundTrip(n.ID); roundTrip > 0 {
			p.RoundTrip = roundTrip.Milliseconds()
		}
		in.Peers = append(in.Peers, p)
	}
}
