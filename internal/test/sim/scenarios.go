package sim

import (
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// The scenarios in this file force combinations of faults that rarely occur by chance.
// A scheduled fault compares host.boot to detect a restart.
// Config.PlannedWork replaces the random faults with graceful restarts and an upgrade.

// onBulkWrite sometimes crashes h, or all hosts, during a bulk write to h's disk.
// A bulk write is a call of Engine.WriteNew, with which a node stores the records of a migrating bucket.
func (sim *Simulation) onBulkWrite(h *host) {
	sim.countAction("bulk write")
	// An in-memory node would lose its data, possibly while another replica is being restored.
	if sim.cfg.Memory || sim.cfg.PlannedWork || time.Now().After(sim.faultsEnd) || !sim.chancePerMille(40) {
		return
	}
	boot := h.boot
	sim.scheduleDuringFaults(sim.randomDuration(2*time.Millisecond), "crash during bulk write", func() {
		if h.boot != boot || h.endpoint == nil {
			return
		}
		sim.countFault("crash during bulk write")
		if sim.chancePerMille(300) {
			sim.crashAll()
			return
		}
		sim.crashHost(h)
		sim.scheduleRestart(h, 20*time.Second)
	})
}

// crashAndAddSpare crashes a node for a long time and starts a spare that may replace it
// automatically. It reports whether the cluster's state allowed that.
func (sim *Simulation) crashAndAddSpare() bool {
	spare := slices.IndexFunc(sim.hosts, (*host).isUnused)
	top := sim.newestTopology()
	if sim.cfg.Memory || spare < 0 || top == nil || top.Job != nil || len(top.AttachedNodes()) < 3 ||
		slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return sim.endpointOf(n.ID) == nil }) {
		return false
	}
	attached := top.AttachedNodes()
	h := sim.endpointOf(attached[sim.bus.rng.IntN(len(attached))].ID).host
	sim.countFault("long crash with spare")
	sim.healPartitions() // Auto-replace waits while other nodes are unreachable too
	sim.crashHost(h)
	sim.scheduleRestart(h, 90*time.Second)
	sim.scheduleDuringFaults(sim.randomDuration(time.Second), "spare", func() {
		if s := sim.hosts[spare]; s.isUnused() {
			s.manual = false
			sim.startHost(s)
			sim.watchSpare(s, 100)
		}
	})
	return true
}

// watchSpare polls for an automatic replace job. When one runs, it crashes the spare with
// probability 1/2.
func (sim *Simulation) watchSpare(spare *host, polls int) {
	boot := spare.boot
	sim.scheduleDuringFaults(200*time.Millisecond, "watch spare", func() {
		top := sim.newestTopology()
		switch {
		case polls == 0 || spare.boot != boot || spare.endpoint == nil:
		case top == nil || top.Job == nil || !top.Job.Auto || top.Job.Kind != topology.KindReplace:
			sim.watchSpare(spare, polls-1)
		default:
			sim.countFault("spare replaces dead node")
			if sim.chancePerMille(500) {
				maxDowntime := 30 * time.Second // Usually longer than the job waits
				if sim.chancePerMille(500) {
					maxDowntime = 2 * time.Second
				}
				sim.countFault("spare dies")
				sim.scheduleDuringFaults(sim.randomDuration(500*time.Millisecond), "spare dies", func() {
					if spare.boot == boot {
						sim.crashHost(spare)
						sim.scheduleRestart(spare, maxDowntime)
					}
				})
			}
		}
	})
}

// isUnused reports whether h has never run a node, or its node was removed.
func (h *host) isUnused() bool { return h.boot == 0 || h.removed }

// currentLeader returns the first running manager, which drives jobs, or 0 if there is none.
func (sim *Simulation) currentLeader(top *topology.Topology) kv.NodeID {
	for _, id := range top.Managers {
		if sim.endpointOf(id) != nil {
			return id
		}
	}
	return 0
}

// maybeCrashLeader sometimes crashes the leader, so that its successor finds a paused job.
func (sim *Simulation) maybeCrashLeader(leader kv.NodeID) {
	e := sim.endpointOf(leader)
	if e == nil || sim.cfg.Memory || sim.cfg.PlannedWork || !sim.chancePerMille(120) {
		return
	}
	sim.countFault("leader crashed")
	sim.crashHost(e.host)
	sim.scheduleRestart(e.host, 20*time.Second)
}
