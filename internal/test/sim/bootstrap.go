package sim

import (
	"errors"
	"fmt"
	"time"

	"unkai/internal/core/topology"
)

// bootstrapConcurrently starts identically configured nodes in random order, during crashes and
// partitions, and checks that they form one cluster.
func (sim *Simulation) bootstrapConcurrently() {
	const faultPeriod = 20 * time.Second
	sim.runOnBus(0, "begin", func() {
		sim.faultsEnd = time.Now().Add(faultPeriod)
		for _, h := range sim.hosts[:sim.cfg.Nodes] {
			sim.bus.scheduleAfter(sim.randomDuration(faultPeriod), &event{name: "start", do: func() { sim.startHost(h) }})
		}
		sim.scheduleBootstrapFaults()
	})
	sim.runOnBus(faultPeriod+10*time.Second, "heal", func() {
		// Record the current faults, which excuse failed requests for a short time after healing (causes.go).
		sim.observeCauses() // The first requests may precede the reconnects after a partition
		sim.healAll()
	})
	sim.awaitSettled("after bootstrap")
	clusters := map[uint64]int{}
	for _, h := range sim.hosts[:sim.cfg.Nodes] {
		if n, _ := h.runningNode(); n != nil {
			clusters[n.Topology().ClusterID]++
		}
	}
	if len(clusters) != 1 {
		sim.fail(errors.New(fmt.Sprint("nodes bootstrapped separate clusters: ", clusters)))
	}
}

// checkNoSecondCluster restarts all nodes but one with empty disks. The wiped nodes are numerous enough to
// bootstrap a cluster but must not, because the remaining node has the data. They may rejoin the first cluster
// if that node is its only manager. The check accepts a rejoin whenever the cluster had one manager.
func (sim *Simulation) checkNoSecondCluster() {
	if sim.cfg.Expect == 0 || sim.cfg.Nodes <= sim.cfg.Expect {
		return
	}
	others := sim.hosts[1:sim.cfg.Nodes]
	var mayRejoin *topology.Topology
	sim.runOnBus(0, "erase disks", func() {
		if n, _ := sim.hosts[0].runningNode(); n != nil && len(n.Topology().Managers) == 1 {
			mayRejoin = n.Topology()
		}
		for _, h := range others {
			sim.wipeHost(h)
		}
	})
	sim.runOnBus(time.Minute, "poll", func() {
		for _, h := range others {
			// runningNode is nil until node.Start returns, and so for a host that still waits to join.
			if n, _ := h.runningNode(); n != nil && (mayRejoin == nil || n.Topology().ClusterID != mayRejoin.ClusterID) {
				sim.fail(fmt.Errorf("host %d bootstrapped a second cluster while a node of the first still has data", h.number))
			}
		}
	})
}

// scheduleBootstrapFaults injects a fault every 0 to 2 seconds until the fault period ends.
func (sim *Simulation) scheduleBootstrapFaults() {
	sim.scheduleDuringFaults(sim.randomDuration(2*time.Second), "bootstrap fault", func() {
		h := sim.hosts[sim.bus.rng.IntN(sim.cfg.Nodes)]
		switch sim.bus.rng.IntN(4) {
		case 0:
			if h.endpoint != nil {
				sim.crashHost(h)
				sim.bus.scheduleAfter(sim.randomDuration(3*time.Second), &event{name: "restart", do: func() { sim.startHost(h) }})
			}
		case 1:
			sim.stallHost(h, 3*time.Second)
		case 2:
			sim.partitionRandomly()
		case 3:
			sim.healPartitions()
		}
		sim.scheduleBootstrapFaults()
	})
}
