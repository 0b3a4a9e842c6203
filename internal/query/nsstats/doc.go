// Package nsstats counts the keys and operations of each namespace on one node.
//
// A Counter does three things:
//
//   - It counts the keys under a prefix on request (HandleCount), which tells the cluster whether the
//     prefix is empty before its consistency mode changes. The count includes hints and stops at
//     MaxCount. An interrupted count reports an error, so that it is never mistaken for zero keys.
//   - It reports the keys, bytes and siblings in the buckets of which this node is the first reachable replica
//     (Report). The replica maintains these counters, so a report reads no records.
//   - It counts operations and conflicting reads as they happen (RecordOps, RecordConflict).
//
// # Concurrency
//
// Run serves count requests, and only the latest one. A newer request stops the running count after
// its current bucket.
//
// Counter.mu guards the latest request. traffic.mu serializes the updates of a copy-on-write map of
// counters, which readers load without a lock. The two locks are never held together, and neither
// is held during a scan.
package nsstats
