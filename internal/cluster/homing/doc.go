// Package homing makes the Sentinel master the home node (topology.View.HomeNode) while its clients send nearly all
// writes. docs/decisions/redis.md#the-home-node gives the reasons.
//
// Each node counts the operations that it coordinates, by their origin ([Counter]). The master collects the counts,
// and package homenode decides. The master then commits the decision to the topology ([Selector]).
//
// # Terms
//
//   - The origin of an operation is the node that has received it from a client. All gateways share the origin 0.
//   - A node claims when it makes itself the home node, and releases when it removes itself.
//
// # Invariants
//
//   - Routers take the home node only from the topology, so they agree on it as on a bucket's replicas.
//   - No request waits for this package. If the home node fails, routers use the next replica under the same topology.
//   - A node only claims or releases for itself. A claim replaces any other home node.
//   - A home node releases when it is no longer the master.
//   - An idle cluster sends no requests.
//
// # Goroutines and locks
//
// Selector.Run is the only goroutine. Counter.mu is never held with another lock.
package homing
