// Package gatewaylink keeps gateways, which are not members, up to date with the cluster. Each node runs
// a Server, and each gateway runs a Watcher. The same messages carry a gateway's flushes, key
// listings, statistics requests and periodic reports of its counters.
//
// Package clock defines the cluster time. It steps when it jumps or changes its confidence ([clock.Clock.Steps]).
//
// A [Flusher] has a node commit a flush. Reports are [api.GatewayReport] values, and package bulkdelete defines the
// survey of a prefix delete.
//
// # Steps
//
//  1. The Watcher connects to the --join addresses and keeps a long poll open to up to two nodes.
//  2. A poll carries the version of the gateway's topology and a digest of its addresses.
//  3. The Server holds the poll until either is outdated, the cluster time steps, the node stops,
//     or maxPollWait passes.
//  4. The Watcher applies the response and polls again. It backs off after a failure.
//
// # Invariants
//
//   - The Watcher's cluster ID changes only after a recovery (recovery.go). Under one ID, its epoch never decreases.
//   - A flush is retried on another node only if it certainly did not happen.
//
// # Goroutines and locks
//
// Watcher.Run starts two poll loops and a search for other clusters, and waits for them. Server.Run
// completes pending polls, which have no goroutine of their own. Flushes and listings run in a
// limited number of goroutines, and Server.Close waits for them.
//
// Server.mu is held while the Server calls UpdateSince and MemberAddrs. Watcher.mu is held while
// the Watcher updates the clock and the network's addresses, but never during an RPC.
package gatewaylink
