// Package manager stores the topology and agrees on the next one with other nodes. Every node has a Manager and may
// propose a change. Only the nodes in Topology.Managers vote. Each epoch is one instance of single-decree Paxos
// (core/paxos). See docs/decisions/topology.md.
//
// A topology's version is its epoch and its digest. A delta is the encoded change from one version, its base, to
// the next epoch. A snapshot is a whole encoded topology.
//
// The value of a Paxos instance is a [decision]. A node that is behind receives an [update], as does a gateway
// (watch.go). Package topology defines sealed topologies, and flush.go commits flushes.
//
// # Steps of a change
//
//  1. ChangeTopology derives the next topology and encodes it, as a delta if possible.
//  2. The proposer runs the prepare and accept phases against the managers of the current topology. A sole manager
//     skips Paxos unless another node has started a proposal.
//  3. The proposer announces the chosen value and installs it. In a large cluster, the recipients
//     forward the announcement.
//  4. A node that missed the announcement calls FetchTopology and receives deltas or a snapshot.
//
// # Invariants
//
//   - A promise or accepted value is durable before it is acknowledged.
//   - A node never proposes two values at one ballot, even across restarts.
//   - A delta applies only to the topology with the matching epoch and digest.
//   - A manager neither votes nor serves fetches while its topology may not be durable.
//
// # Goroutines and locks
//
// A change runs in the caller's goroutine and starts one goroutine per remote manager in each
// phase. Announcements and scheduled flushes run in the background. Close waits for these goroutines.
//
// The lock order is the proposing semaphore, applyMu, mu. mu is held during file writes, but never
// during an RPC or Config.OnTopologyChange. Topology takes no lock.
package manager
