// Package membership tracks the members of the cluster, their addresses and their liveness, and
// decides whether this node may take part. It owns the node's manager.Manager.
//
// [New] loads the address book and registers the RPC handlers, including that of package join. Package startup then
// makes this node a member, through the [StartupSteps]. From then on, [Membership.Run] exchanges heartbeats, which
// carry status, addresses, epochs and clock readings. A cluster of more than 16 nodes also uses gossip (core/gossip).
//
// # Terms
//
//   - A seed is a node at one of the --join addresses.
//   - The address book holds each node's last announcement: its address and a timestamp. A node renews its
//     announcement while it runs.
//   - A data directory is stale if it is an old copy, such as a restored snapshot, and so lacks writes and Paxos
//     promises. Package core/history defines the evidence, which each peer shows when it connects (old_copy.go).
//   - A node that reaches no peer at a restart is in quarantine until one has confirmed that its directory is
//     not stale (directory_check.go). So is a node in whose place another process may run (alone.go, duplicate.go).
//   - Package peer defines boot IDs.
//   - A heartbeat round is one pass of the heartbeat loop. It normally runs once per second.
//   - Package datadir defines the mirror of a file, and a store's generation.
//   - [liveness] defines the states of a peer: reachable, serving and in service. Package gossip declares peers dead.
//   - [Heartbeater] defines full and brief heartbeats. They also carry forecasts ([api.Forecast]), impairments
//     (impairments.go) and store faults (store_faults.go).
//   - The [Flusher] commits flushes and protects late writes (late_writes.go). The [SplitDetector] finds other
//     clusters.
//
// # Invariants
//
//   - A quarantined node sends and serves only control messages, and commits no topology change.
//   - A node's address announcement is durable before a peer sees it.
//   - A peer counts as serving only if its current process has reported so, and this node has
//     reached the epoch of that report.
//   - A node that fails to install a newer topology serves no client, and reports that in its heartbeats.
//
// # Goroutines and locks
//
// Run starts the heartbeat loop, the topology fetch loop, two gossip loops and, with --join, a
// search for other clusters. It waits for all of them. Heartbeats and fetches run in a limited
// number of short-lived goroutines.
//
// Each table has its own mutex, which is never held during an RPC. gossiper.pinMu is
// acquired before gossiper.mu.
package membership
