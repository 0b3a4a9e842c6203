// Package nsstats counts the keys and operations of each namespace on one node.
//
// A Counter does three things:
//
//   - It counts the keys under a prefix on request (HandleCount), which tells the cluster whether the
//     prefix is empty before its consistency mode changes. The count includes hints and stops at
//     MaxCount. An interrupted count reports an error, so that it is never mistaken for zero keys.
//   - It periodically counts the keys, bytes and siblings in the buckets that this node coordinates.
//     The scan sleeps most of the time, to protect client latency.
//   - It counts operations and conflicting reads as they happen (RecordOps, RecordConflict).
//
// # Concurrency
//
// Run uses two goroutines: one serves count requests, and one refreshes the statistics. Only the
// latest count request is served. A newer request stops the running count after its current bucket.
//
// Counter.mu guards the latest request. traffic.mu serializes the updates of a copy-on-write map of
// counters, which readers load without a lock. The two locks are never held together, and neither
// is held during a scan.
package nsstats
