package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Fault is the failure that an Outage injects.
type Fault string

// The faults. All but Halves affect one node.
const (
	FullDisk Fault = "full disk"   // the node rejects writes that need more space
	Mute     Fault = "one-way cut" // the node receives packets, and its own are dropped
	Deaf     Fault = "inbound cut" // the node's packets arrive, and it receives none
	Isolated Fault = "isolation"   // the node reaches no other node
	Halves   Fault = "partition"   // the cluster is split in two
)

// Faults lists every Fault.
var Faults = []Fault{FullDisk, Mute, Deaf, Isolated, Halves}

// Outage is one long failure with a healthy network before and after it. The random faults of
// other runs overlap and are short, so they excuse almost any response. During an outage the
// checker knows what every client must see.
type Outage struct {
	Fault Fault
	// Restarts is how often the affected node crashes and restarts before the fault.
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
func (w *World) runOutages() {
	r := rand.New(rand.NewPCG(w.cfg.Seed, 0x0a7a6e))
	for i, o := range w.cfg.Outages {
		h := w.hosts[r.IntN(w.cfg.Nodes)]
		w.logf("OUTAGE %+v (host %d)", o, h.number)
		w.note(string(o.Fault))
		load := newWorkload(w, i, o)
		for range o.Restarts {
			load.writeEveryKey(h) // a node reserves new counters only when it writes
			w.later(0, "restart", func() {
				w.crash(h)
				w.start(h)
			})
			w.settle("after a restart")
		}
		w.later(0, "distance", func() { w.weather.Delay = o.RoundTrip / 2 })
		time.Sleep(healedAfter)
		w.runOutage(load, h, r)
		w.later(0, "distance", func() { w.weather.Delay = 0 })
		w.settle("after an outage")
		w.converge()
		load.checkFinalValues()
	}
}

// runOutage runs the clients before, during and after the fault.
func (w *World) runOutage(load *workload, h *host, r *rand.Rand) {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for _, at := range w.hosts[:w.cfg.Nodes] {
		sessions, counters := r.Uint64(), r.Uint64()
		clients.Go(func() { load.runSessions(ctx, at, sessions) })
		mean := counterPause
		if at == h {
			mean = busyPause
		}
		clients.Go(func() { load.runCounters(ctx, at, counters, mean) })
	}
	time.Sleep(outageWarmUp)
	w.later(0, "fault", func() { w.inject(load, h) })
	load.writeInTurns(outageLength, r)
	w.later(0, "heal", func() {
		h.engine.Fill(false)
		w.mend()
		load.healed()
	})
	time.Sleep(outageRecovery)
	cancel()
	clients.Wait()
}

// inject starts the fault of an outage at host h.
func (w *World) inject(load *workload, h *host) {
	fault := load.outage.Fault
	if fault == FullDisk {
		h.engine.Fill(true)
		return
	}
	load.partitioned()
	if fault == Halves {
		w.halves()
		return
	}
	for _, o := range w.hosts {
		w.cut[h.number][o.number] = o != h && fault != Deaf
		w.cut[o.number][h.number] = o != h && fault != Mute
	}
	w.judge()
}
