// Package activity records what clients do on a node, for monitoring and for throttling
// background work. It has four independent recorders:
//
//   - Latencies keeps latency histograms of read and write batches, and counts those in flight.
//   - KeyTracker estimates the request rates of the hottest keys from a sample of operations.
//   - SlowLog keeps the most recent slow and failed operations.
//   - History keeps one hour of periodic samples, which the caller supplies.
//
// # Invariants
//
//   - The zero value of every recorder is ready to use.
//   - Every recorder has a fixed maximum size, and nothing is persisted.
//   - Recorders copy the keys that they retain, so callers may reuse their buffers.
//
// # Goroutines and locks
//
// The package starts no goroutines, and all recorders are safe for concurrent use. Latencies uses
// only atomic counters. The others have one mutex each and acquire no other lock under it.
// KeyTracker locks only for the operations that it samples.
package activity
