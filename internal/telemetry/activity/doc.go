// Package activity records what clients do on a node or gateway, for monitoring. It has three independent
// recorders:
//
//   - KeyTracker estimates the request rates of the hottest keys from a sample of operations.
//   - SlowLog keeps the most recent slow and failed operations, listings and queries.
//   - History keeps one hour of periodic samples, which the caller supplies.
//
// # Invariants
//
//   - The zero value of every recorder is ready to use.
//   - Every recorder has a fixed maximum size, and nothing is persisted.
//   - KeyTracker and SlowLog.Record copy the keys that they retain, so callers may reuse their buffers.
//     SlowLog.Add keeps the caller's key.
//
// # Goroutines and locks
//
// The package starts no goroutines, and all recorders are safe for concurrent use. Each has one
// mutex and acquires no other lock under it.
// KeyTracker locks only for the operations that it samples.
package activity
