// Package sentinel serves the discovery commands of Redis Sentinel, so that Redis clients fail over
// between nodes.
//
// The nodes with a Sentinel port exchange offers (directory.go). Each votes for the reachable node that has
// been fit for the longest time, and names it as the master once others agree (agreement.go). The other
// nodes report the role of a replica (roles.go). Every node serves every key, so a disagreement never
// affects data.
//
// # Invariants
//
//   - The master follows from the offers and from reachability. Nothing is stored.
//   - An offer is valid only for the process that made it, and only while that stays reachable.
//   - A subscriber gets a message only after the confirmation of its subscription. A slow subscriber
//     skips to the latest view, so no messages queue up.
//
// # Goroutines and locks
//
// Directory.Run has one goroutine that checks the local state, and one for each kind of call to other
// nodes. Each subscriber has one that sends its messages. conn.mu is acquired before Directory.mu.
// multiplexers.mu is held with neither.
package sentinel
