package sim

import (
	"context"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

const maxPlannedPause = 2 * time.Second

// schedulePlannedWork runs the operator of Config.PlannedWork. It acts only while all nodes are ready.
// Planned work replaces the random faults with maintenance, such as graceful restarts, joins and an upgrade.
func (sim *Simulation) schedulePlannedWork() {
	sim.scheduleDuringFaults(sim.randomDuration(maxPlannedPause), "planned work", func() {
		sim.collectEndedJobs()
		if top := sim.newestTopology(); sim.areAllReady(top) && sim.pendingOperatorCalls.Load() == 0 {
			sim.startPlannedWork(top)
		}
		sim.schedulePlannedWork()
	})
}

func (sim *Simulation) startPlannedWork(top *topology.Topology) {
	switch roll := sim.bus.rng.IntN(10); {
	case roll < 4:
		id := top.Nodes[sim.bus.rng.IntN(len(top.Nodes))].ID
		health := top.Health(func(other kv.NodeID) bool { return other != id })
		if health.CountUnavailable() == 0 && !top.HasReplicasJob() {
			sim.countAction("graceful restart")
			sim.shutDownHost(sim.hostOf(id))
		}
	case roll == 4 && top.FeatureLevel() < topology.MaxFeatureLevel:
		sim.finishUpgrade()
	case roll == 5:
		sim.joinSpare(false /* manual */)
	default:
		sim.runOperatorAction(top)
	}
}

// areAllReady reports whether every member accepts clients and reaches all others.
func (sim *Simulation) areAllReady(top *topology.Topology) bool {
	ids := top.NodeIDs()
	return !slices.ContainsFunc(ids, func(id kv.NodeID) bool {
		h := sim.hostOf(id)
		n, _ := h.runningNode()
		return n == nil || h.ports.Load().memcache.IsPaused() ||
			slices.ContainsFunc(ids, func(other kv.NodeID) bool { return !n.Reachable(other) })
	})
}

func (sim *Simulation) finishUpgrade() {
	sim.callOperatorAPI("finish the upgrade", func(ctx context.Context, o api.Operator) error {
		_, err := o.FinishUpgrade(ctx, api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel})
		return err
	}, func(err error) {
		if err == nil {
			sim.countAction("upgrade finished")
		}
	})
}
