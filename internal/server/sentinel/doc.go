// Package sentinel serves the discovery commands of Redis Sentinel, so that Redis clients fail over
// between nodes.
//
// The nodes with a Sentinel port exchange offers. Each names as the master the reachable node that has
// been fit for the longest time. Every node serves every key, so a disagreement never affects data.
//
// # Invariants
//
//   - The master is a function of the offers and of reachability. Nothing is stored or voted on.
//   - An offer is valid only for the process that made it.
//   - A subscriber gets a message only after the confirmation of its subscription. A slow subscriber
//     skips to the latest master, so no messages queue up.
//
// # Goroutines and locks
//
// Directory.Run has one goroutine that checks the local state and one that calls the other nodes. Each
// subscriber has one that sends its messages. conn.mu is acquired before Directory.mu.
package sentinel
