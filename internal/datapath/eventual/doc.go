// Package eventual coordinates operations on always-writable (eventually consistent) keys. It
// uses sloppy quorums and hinted handoff. Concurrent writes on different nodes become siblings.
// See docs/decisions/always-writable-keys.md.
//
// Coordinator.Do takes the operations of a batch through these steps:
//
//  1. Fetch each key from the other nodes, unless R is 1 and the local record can be trusted:
//     this node has made all writes to the key, or the namespace is local.
//  2. Merge the fetched records into the local record and apply the operation, in batch order.
//  3. Send a changed record to the live replicas. After a fetch without a change, send the
//     record to the replicas that differ (read repair).
//  4. Wait for W copies (retry.go). Send hints to fallback nodes if too few replicas confirm.
//  5. Set the results. A write succeeds once the local copy is durable, even with fewer than W.
//
// # Terms
//
// Package causal defines dots, causal contexts and siblings. Package purge explains watermarks, promises and former
// copies. [nodestate.Replicas.Optional] selects the optional replicas.
//
//   - A fetch reads another node's record. A merge sends the local record to another node.
//   - A fallback node is not a replica of the key, and stands in for an unreachable one. It stores the record as a
//     hint ([replica.Hints]), and later hands it off to the replicas (hinted_handoff.go).
//   - Local keys are those of a local namespace ([topology.NamespaceSettings]). Each zone has a coordinator for them.
//   - A preferred replica is one that routers choose before this node as the key's coordinator.
//   - coordinator_order.go describes the transition that follows a change in the order of coordinators.
//   - An [opState] is the state of one operation. A prefix delete reads and waits for every
//     replica. Repair only merges the replicas' records.
//   - A bucket is verified if repair has found its reachable replicas identical since the last possible failover
//     (peer_watch.go).
//
// # Invariants
//
//   - A dot is reserved durably before it is used, so it never repeats after a restart.
//   - A node that is not a replica coordinates a key only while no replica is reachable.
//   - A drained node stores no new writes as hints, because it can be removed without learning of it.
//   - An intact hint is deleted only after W replicas have fsynced it.
//
// # Goroutines and locks
//
// A batch and its opStates belong to the goroutine that called Do. Responses arrive on goroutines of
// the store and the network, which queue them under batch.mu and wake the batch. Run starts
// three background loops: WatchPeers, RunHandoff and RunWatermarks.
//
// opState.mutateRecord runs under the replica's key lock and acquires bucketState.mu. No lock is
// acquired under bucketState.mu, batch.mu, orderWatch.mu, handoffMeter.mu or watermarkState.mu.
package eventual
