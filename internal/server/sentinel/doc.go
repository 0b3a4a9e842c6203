// Package sentinel serves the discovery commands of Redis Sentinel, so that Redis clients fail over
// between nodes.
//
// The nodes with a Sentinel port exchange offers (directory.go). Each votes for the reachable node that has
// been fit for the longest time, and names it as the master once others agree (agreement.go). A master with a
// majority keeps its votes among equally fit nodes. The other nodes report the role of a replica (roles.go).
// Every node serves every key, so a disagreement never affects data.
//
// # Terms
//
//   - A sentinel is a node with a Sentinel port. A Sentinel group is the sentinels with the same master name.
//   - The master is the node to which the sentinels refer clients. It is an entry point, and package homing
//     may also make it the home node.
//   - An offer is what a sentinel reports to the others: its addresses, its fitness and its vote. It lapses
//     when its node becomes unreachable.
//   - A view is a snapshot of the Sentinel group and its master.
//   - A rival is an unreachable sentinel that would be a better master than the candidate. A witness is any member
//     of the cluster that confirms that the rivals are down.
//   - [Fitness] says how well a node can serve as the master. Other members probe a node's address (address_check.go).
//   - Package redis defines a multiplexer, and package frontend the drain of a connection.
//
// # Invariants
//
//   - The master follows from the offers, reachability and the previous master. Nothing is persisted.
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
