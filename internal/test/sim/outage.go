package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Fault is the failure that an Outage injects.
type Fault string

// All faults but Partition affect one node.
const (
	FullDisk     Fault = "full disk"          // the node rejects writes that need more space
	DropOutbound Fault = "outbound partition" // the node receives packets, and its own are dropped
	DropInbound  Fault = "inbound partition"  // the node's packets arrive, and it receives none
	Isolated     Fault = "isolation"          // the node reaches no other node
	Partition    Fault = "partition"          // the cluster is split in two
)

// Faults lists every Fault.
var Faults = []Fault{FullDisk, DropOutbound, DropInbound, Isolated, Partition}

// Outage is one long failure with a healthy network before and after it. The random faults of
// other runs overlap and are short, so they excuse almost any response. During an outage the
// checker knows what every client must see; type workload lists the properties.
type Outage struct {
	Fault Fault
	// Restarts is how often the affected node crashes and restarts before the fault.
	// Each restart skips the ballot counters that the node has reserved, so its counters run ahead of the other
	// nodes'. A later write on the other side of a partition must still win.
	Restarts int
	// RoundTrip is added to every round trip between nodes, for the whole outage.
	RoundTrip time.Duration
}

const (
	outageWarmUp   = 2 * time.Second
	outageLength   = 8 * time.Second // long enough for hundreds of operations on one key
	outageRecovery = 8 * time.Second
	// healedAfter is how long after a partition the network counts as healthy: nodes must
	// reconnect and hand off their hints first.
	healedAfter = 5 * time.Second
)

// runOutages injects the configured outages one at a time and checks what the clients saw.
func (sim *Simulation) runOutages() {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, 0x0a7a6e))
	for i, o := range sim.cfg.Outages {
		h := sim.hosts[r.IntN(sim.cfg.Nodes)]
		sim.logf("OUTAGE %+v (host %d)", o, h.number)
		sim.countFault(string(o.Fault))
		load := newWorkload(sim, i, o)
		for range o.Restarts {
			load.writeEveryKey(h) // a node reserves new counters only when it writes
			sim.runOnBus(0, "restart", func() {
				sim.crashHost(h)
				sim.startHost(h)
			})
			sim.awaitSettled("after a restart")
		}
		sim.runOnBus(0, "delay links", func() { sim.linkDelay.Store(int64(o.RoundTrip / 2)) })
		time.Sleep(healedAfter)
		sim.runOutage(load, h, r)
		sim.runOnBus(0, "delay links", func() { sim.linkDelay.Store(0) })
		sim.awaitSettled("after an outage")
		sim.awaitConvergence()
		load.checkFinalValues()
	}
}

// runOutage runs the clients before, during and after the fault.
func (sim *Simulation) runOutage(load *workload, h *host, r *rand.Rand) {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for _, at := range sim.hosts[:sim.cfg.Nodes] {
		sessions, counters := r.Uint64(), r.Uint64()
		clients.Go(func() { load.runSessions(ctx, at, sessions) })
		mean := counterPause
		if at == h {
			mean = busyPause
		}
		clients.Go(func() { load.runCounters(ctx, at, counters, mean) })
	}
	time.Sleep(outageWarmUp)
	sim.runOnBus(0, "fault", func() { sim.injectOutage(load, h) })
	load.writeInTurns(outageLength, r)
	sim.runOnBus(0, "heal", func() {
		h.engine.SetFull(false)
		sim.healPartitions()
		load.markHealed()
	})
	time.Sleep(outageRecovery)
	cancel()
	clients.Wait()
}

// injectOutage starts the fault of an outage at host h.
func (sim *Simulation) injectOutage(load *workload, h *host) {
	fault := load.outage.Fault
	if fault == FullDisk {
		h.engine.SetFull(true)
		return
	}
	load.markPartitioned()
	if fault == Partition {
		sim.partitionRandomly()
		return
	}
	for _, o := range sim.hosts {
		sim.cut[h.number][o.number] = o != h && fault != DropInbound
		sim.cut[o.number][h.number] = o != h && fault != DropOutbound
	}
	sim.recheckLinks()
}
