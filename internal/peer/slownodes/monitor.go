// Package slownodes publishes a process's [nodestate.View]. To find slow nodes, it times a sample of the clients'
// requests, checks the peers that respond late, and passes the measurements to package slowness.
//
// Package slowness defines the terms, such as step, suspect, health check and verdict. Its results also guide admission
// control and the node's status.
//
// Run is one goroutine, and a second one makes the test writes. Monitor.mu guards the detector, and
// is never held during I/O. Monitor.viewMu serializes the updates of the view. Neither is held with the other.
package slownodes

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// The times between two steps.
const (
	urgentInterval = activeInterval / 2                                 // With evidence of a slow node
	activeInterval = time.Duration(slowness.MaxStep) * time.Millisecond // While clients send requests
	idleInterval   = time.Second
)

// idleDiskInterval is the time between test writes without evidence. Each one loads the disk, so
// they are rare.
const idleDiskInterval = 5 * time.Second

// Disk is a store whose latency can be measured; see store.DiskMeter.
type Disk interface {
	DiskLatency() time.Duration
	MeasureDisk()
}

// Sources are the inputs of a running Monitor.
type Sources struct {
	RequestTimeout time.Duration
	Disk           Disk                 // nil without a disk store
	Load           func() slowness.Load // nil at a gateway
	// OnBusyFailover runs when a node becomes both slow and busy (nodestate.Peer.Busy). It must not block, and is nil
	// at a gateway.
	OnBusyFailover func()
}

// Monitor tracks the health of a cluster's nodes for one process.
type Monitor struct {
	self    kv.NodeID
	network peer.Network
	log     *slog.Logger
	start   time.Time   // The origin of Monitor.now
	wakeup  wait.Signal // Starts a step early
	isIdle  atomic.Bool // Run is sleeping for idleInterval

	samplers   atomic.Pointer[map[kv.NodeID]*sampler] // Copy-on-write
	hasSamples atomic.Bool                            // A sampler has been in use since the last step
	lateAfter  atomic.Int64                           // The latency from which a sampled request is late

	members  Members
	verdicts atomic.Pointer[verdicts]
	view     atomic.Pointer[publishedView]
	changes  atomic.Uint64 // Counts the calls of NotifyChange
	viewMu   sync.Mutex

	diskLatency   atomic.Int64 // In milliseconds
	isDiskLagging atomic.Bool
	lacksCPU      atomic.Bool
	disruptions   atomic.Uint32 // Rises when requests change the nodes that they avoid; see Disruptions

	slowBusyPeers []kv.NodeID // Of the last step; only Run uses it

	mu       sync.Mutex
	detector *slowness.Detector
	top      *topology.Placement // Of the last step; only Run writes it
}

// New returns a Monitor that responds to health checks. Call it before the network starts.
func New(self kv.NodeID, network peer.Network, log *slog.Logger) *Monitor {
	m := &Monitor{
		self:    self,
		network: network,
		log:     log,
		start:   time.Now(),
		wakeup:  wait.NewSignal(),
	}
	m.detector = slowness.NewDetector(self, m.describePeer)
	m.samplers.Store(&map[kv.NodeID]*sampler{})
	m.verdicts.Store(&verdicts{})
	m.view.Store(&publishedView{View: &nodestate.View{}})
	network.WatchLiveness(m.NotifyChange)
	network.Handle(peer.MsgHealth, m)
	return m
}

func (m *Monitor) now() time.Duration { return time.Since(m.start) }

// DiskLatency returns the usual time of a commit in the cluster.
func (m *Monitor) DiskLatency() time.Duration {
	return time.Duration(m.diskLatency.Load()) * time.Millisecond
}

// IsDiskLagging reports whether this node's disk is slow enough to make writes time out. Unlike a slow node's verdict,
// that does not depend on the other nodes.
func (m *Monitor) IsDiskLagging() bool { return m.isDiskLagging.Load() }

// maxCommitsPerWrite covers both phases of a round, each of which may wait for an earlier commit.
const maxCommitsPerWrite = 4

// LacksCPU reports whether the goroutines of this process wait long for a CPU.
func (m *Monitor) LacksCPU() bool { return m.lacksCPU.Load() }

func (m *Monitor) wakeIfIdle() {
	if m.isIdle.Load() {
		m.wakeup.Notify()
	}
}

// Run updates the findings until ctx ends.
func (m *Monitor) Run(ctx context.Context, src Sources) {
	defer m.stop()
	testWrites := wait.NewSignal()
	defer close(testWrites)
	if src.Disk != nil {
		go func() { // Run does not wait for it, because the disk may hang
			for range testWrites {
				src.Disk.MeasureDisk()
			}
		}()
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	// overdue fires if a step is delayed by slowness.MinDelay, as when this goroutine waits for a CPU. It then marks
	// all members as busy, which extends their timeouts, because the step would report the shortage only after writes
	// have timed out. It is armed only during the Gosched below.
	overdue := time.AfterFunc(idleInterval, m.assumeShortage)
	overdue.Stop()
	in := slowness.Input{RequestTimeout: src.RequestTimeout.Milliseconds()}
	cpuTime := readCPUTime()
	due := m.now()
	diskDue := m.now() + idleDiskInterval
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-m.wakeup:
		}
		wokenAt := m.now()
		overdue.Reset(time.Duration(slowness.MinDelay)*time.Millisecond - max(wokenAt-due, 0))
		runtime.Gosched() // A timer's goroutine skips the run queue, in which requests wait
		overdue.Stop()
		// These three let the detector tell a local lack of CPU time from a slow peer.
		in.Lag = max(wokenAt-due, 0).Milliseconds()
		in.QueueTime = (m.now() - wokenAt).Milliseconds()
		in.CPUTime = 0
		// In the virtual time of a simulation, the clock stops while goroutines run. The real CPU time
		// is then left out, so that the reports to peers are deterministic.
		if m.now() > wokenAt {
			in.CPUTime = readCPUTime() - cpuTime
			cpuTime += in.CPUTime
		}
		plan := m.step(src, &in)
		if plan.MeasureDisk || m.now() >= diskDue {
			diskDue = m.now() + idleDiskInterval
			testWrites.Notify()
		}
		interval := idleInterval
		if plan.IsUrgent {
			interval = urgentInterval
		} else if in.IsActive {
			interval = activeInterval
		}
		m.isIdle.Store(interval == idleInterval)
		due = m.now() + interval
		timer.Reset(interval)
	}
}

func readCPUTime() slowness.Millis {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // Cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()).Milliseconds()
}

// stop ends the detector. No node stays busy, so that a shutdown does not wait for extended timeouts.
func (m *Monitor) stop() {
	last := *m.verdicts.Load()
	last.busy = nil
	m.publish(&last)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.detector.Stop()
}

// step runs the detector once.
func (m *Monitor) step(src Sources, in *slowness.Input) slowness.Plan {
	top := &m.members.Topology().Placement
	m.measure(src, top, in)
	m.mu.Lock()
	m.top = top
	plan := m.detector.Step(*in)
	next := &verdicts{
		findings:  m.detector.Findings(),
		absentees: m.detector.Absentees(),
		busy:      m.detector.BusyPeers(),
		awareness: m.detector.Awareness(),
	}
	isAvoided := m.detector.IsAvoided() // Some node routes around this one
	m.lacksCPU.Store(m.detector.LacksCPU())
	m.diskLatency.Store(m.detector.EstimateDiskLatency())
	m.mu.Unlock()

	// plan.Distance is the longest normal round trip to a measured peer, in milliseconds. A forwarded
	// operation takes up to three round trips: to the coordinator, and for its two Paxos phases.
	m.lateAfter.Store(int64(time.Millisecond) * (slowness.MinDelay + 3*plan.Distance))
	if isAvoided {
		m.disruptions.Add(1)
	}
	isBusyFailover := m.publish(next)
	if isBusyFailover && src.OnBusyFailover != nil {
		src.OnBusyFailover()
	}
	for _, id := range plan.Checks {
		m.sendCheck(id)
	}
	return plan
}

// measure updates in with the measurements since the last step.
func (m *Monitor) measure(src Sources, top *topology.Placement, in *slowness.Input) {
	in.Now = m.now().Milliseconds()
	in.Disk = slowness.NoDisk
	if src.Disk != nil {
		in.Disk = src.Disk.DiskLatency().Milliseconds()
		m.isDiskLagging.Store(maxCommitsPerWrite*in.Disk >= in.RequestTimeout)
	}
	if src.Load != nil {
		in.Load = src.Load()
	}
	if top != m.top {
		in.Members = top.NodeIDs()
		m.syncSamplers(in.Members)
	}
	in.Late = in.Late[:0]
	in.IsActive = m.hasSamples.Swap(false)
	if in.IsActive {
		in.Late = m.appendLateRequests(in.Late, in.Members)
	}
}

// describePeer returns the state of a member. m.mu must be held.
func (m *Monitor) describePeer(id kv.NodeID) slowness.Peer {
	p := slowness.Peer{
		BootID:    m.network.BootID(id), // Identifies the peer's process; 0 if it is unreachable
		RoundTrip: -1,
		SameZone:  m.top.ZoneOf(id) == m.top.ZoneOf(m.self),
		Inactive:  !m.isServing(id),
	}
	// The detector excuses the round trip as normal delay. The route between zones can change, so the
	// current round trip applies there. Within a zone, any delay above the minimum is a fault.
	roundTrip := m.network.RoundTrip
	if p.SameZone {
		roundTrip = m.network.MinRoundTrip
	}
	if d := roundTrip(id); d > 0 {
		p.RoundTrip = d.Milliseconds()
	}
	return p
}
