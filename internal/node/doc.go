// Package node opens the components of a storage node, connects them and stops them.
// The package also decides what happens to a damaged store, and when the node accepts clients.
// The tests of whole nodes are in internal/test/integration.
//
// Most files connect one package to the node, and use that package's terms. For example, replication.go connects repair
// and the scrubber, and recovery.go and recovering_store.go connect package recovery.
//
// # Terms
//
//   - A supervisor runs one [instance] of the node's components at a time, and a restart replaces the instance
//     within the same process.
//   - The components (variable p) are the parts of an instance that need an open store. The cluster
//     services work without one.
//   - The phase says why a starting or stopping instance does not serve, and is otherwise "". A running instance
//     can still reject requests (keyService.isReady).
//   - Other replicas cover a store or a bucket if they hold every acknowledged write that it has ([recovery.Coverage]).
//   - Package disk defines a store's generation and its salvage, package purge former copies, and package repair pair
//     digests. Package recovery defines the journal and inventories.
//   - See also [carryover], [checkpoint], [reach], [replacedStores], the gated handlers of [inbound], and the ballot
//     reservation (ballots.go).
//
// # Startup
//
// Start runs these steps in order:
//
//  1. Load the certificates and bind the ports. The memcached listener stays paused.
//  2. Open the data directory.
//  3. Create the peer transport and the membership, and start the HTTP server.
//  4. Join or bootstrap a cluster.
//  5. Open the store. A node whose store is lost or outdated rejoins as a new incarnation. With a disk store,
//     it first waits until other replicas cover that store. A single-node cluster adopts the configured N, R
//     and W once its store is open.
//  6. Create the components that use the store, start the background tasks and admit peers.
//  7. Resume the memcached listener once the node can serve keys.
//
// A recovery (cluster/recovery) replaces the steps from 4 on. It begins and ends with a restart, in
// which the supervisor closes one instance and opens the next.
//
// Peer and HTTP requests can arrive from step 3 on. Their handlers must therefore expect
// keyService.components to be nil until step 6.
//
// # Shutdown
//
// Stop first finishes the requests of the node's own clients, while the node still serves its
// peers. It then stops the background tasks, moves peer traffic to other replicas (drainPeers),
// and closes the network, the store and the data directory. The HTTP server closes last.
// A fatal error triggers the same sequence, but never before startup has finished.
//
// # Concurrency
//
// startTasks runs each background loop in its own goroutine under lifecycle.Process.
// keyService.components, the phase and the targets of the inbound handlers are atomic pointers.
// supervisor.calls is held during in-process calls. listenerSwitch.mu is held
// during calls to the membership and the listener.
package node
