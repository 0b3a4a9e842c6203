// Package membership tracks the members of the cluster, their addresses and their liveness, and
// decides whether this node may take part. It owns the node's manager.Manager.
//
// # Terms
//
//   - A seed is a node at one of the --join addresses.
//   - The address book holds each node's last announcement: its address and a timestamp. A node renews its
//     announcement while it runs.
//   - A data directory is stale if it is an old copy, such as a restored snapshot, and so lacks writes and Paxos
//     promises. Package core/history defines the evidence, which each peer shows when it connects (old_copy.go).
//   - A node that reaches no peer at a restart is in quarantine until one has confirmed that its directory is
//     not stale. So is a node in whose place another process may run (alone.go, duplicate.go).
//   - Package peer defines boot IDs.
//   - To rejoin is to start a new, empty incarnation.
//   - A heartbeat round is one pass of the heartbeat loop. It normally runs once per second.
//   - Package datadir defines the mirror of a file, and a store's generation.
//   - [liveness] defines the states of a peer: reachable, serving and in service. Package gossip declares peers dead.
//   - [Heartbeater] defines full and brief heartbeats. They also carry forecasts ([api.Forecast]), impairments
//     (impairments.go) and store faults (store_faults.go).
//   - The [Flusher] commits flushes and protects late writes (late_writes.go). The [SplitDetector] finds other
//     clusters.
//
// # Startup
//
//  1. New loads the address book and registers the RPC handlers.
//  2. EnterCluster checks with the peers whether the data directory is an older copy. If no peer
//     responds, the node stays in quarantine until one does, unless it is alone (alone.go).
//     A node without a topology skips the check. A node with a stale directory rejoins and drops its data.
//  3. EnterCluster loads the stored topology. Without one, it joins through the --join addresses
//     or creates a cluster, alone or together with the other seeds (--expect).
//  4. A node that has lost data starts a new incarnation: in EnterCluster if its directory has
//     no topology, and otherwise in Rejoin. It calls Refresh while it waits for other replicas.
//  5. BeginRun checks the open store against the evidence, and adds this process to the node's history.
//  6. Run exchanges heartbeats, which carry status, addresses, epochs and clock readings.
//     A cluster of more than 16 nodes also uses gossip (core/gossip).
//
// # Invariants
//
//   - A quarantined node sends and serves only control messages, and commits no topology change.
//   - A node's address announcement is durable before a peer sees it.
//   - A peer counts as serving only if its current process has reported so, and this node has
//     reached the epoch of that report.
//   - A node that fails to install a newer topology serves no client, and reports that in its heartbeats.
//   - A delayed rejoin request never ends an incarnation under which the node may be serving.
//
// # Goroutines and locks
//
// Run starts the heartbeat loop, the topology fetch loop, two gossip loops and, with --join, a
// probe for other clusters. It waits for all of them. Heartbeats and fetches run in a limited
// number of short-lived goroutines.
//
// Each table and queue has its own mutex, which is never held during an RPC. gossiper.pinMu is
// acquired before gossiper.mu. The rejoinQueue.proposing semaphore is held across a topology
// change, and so is acquired before the manager's locks and rejoinQueue.mu.
package membership
