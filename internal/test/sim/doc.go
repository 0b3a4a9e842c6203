// Package sim is a deterministic simulation of a cluster, for tests only. It runs unmodified
// nodes in one process and in virtual time (testing/synctest), with a simulated network, disks
// and clocks. A seed determines the run: fully with the overlay of internal/test/sim/seeded, and
// almost always without it.
//
// A typical run has these phases (see runPhases):
//
//  1. Bootstrap a cluster and wait until it has settled.
//  2. Run clients while injecting random faults and operator actions.
//  3. Heal all faults, and wait until jobs have ended and replicas have converged.
//  4. Read every key at every node, check the always-writable keys, and stop the nodes.
//
// The caller then checks Result.History for linearizability.
//
// Random faults may remove a quorum for a while, or crash all nodes. However, they destroy a replica only
// after earlier losses have been repaired. Config.LoseQuorum and Config.Disaster destroy more replicas than
// the cluster tolerates.
//
// # Goroutines
//
// The goroutine that calls Run becomes the bus, which executes one event at a time, and only
// while all other goroutines are blocked. It owns the event queue, its random number generator,
// the partitions and each host's endpoint. Other goroutines reach that state through
// bus.submitEvent or Simulation.runOnBus. They are runPhases, the clients, the operator's calls,
// the nodes, and one syncer per Engine.
//
// The order of every list from which the seed picks is part of the meaning of a seed.
//
// # Locks
//
// host.mu is acquired before Engine.mu, endpoint.mu and Simulation.mu. Simulation.mu is acquired
// before keyPool.mu.
package sim
