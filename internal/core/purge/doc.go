// Package purge decides when the replicas of a bucket may forget deleted data. [Bounds] then stand in for the
// tombstones. This comment explains how the [kv.Watermark] of always-writable keys advances. The rule for strong
// keys is register.State.ConfirmsPurge.
//
// A replica treats a write below its watermark as deleted if it has no record of that write. The watermark must
// therefore never pass a write that some replica lacks, or could still lose.
//
// # The rule
//
// A node's promise of a watermark covers every place where the node holds a write, and it is durable.
//
//	Place             How a promise covers it
//	future writes     The node reserves its dots above the watermark, so a restart does not lower them.
//	the network       The node rejects delayed copies of writes below the watermark.
//	running batches   The node waits for them. They may have read a record that has since been deleted.
//	a former copy     It must have been dropped. The drop moves its writes to the replicas or to hints.
//	the hint store    It must have no hint for the bucket. The handoff moves hints to the replicas.
//	the replica       Repair compares it with the other replicas after all nodes have promised.
//
// A former copy is what a node still stores of a bucket of which it is not a replica. The node fsyncs both of its
// stores before it responds, whatever its sync policy. [PromiseSteps] lists these steps. The removal of a node
// from the cluster uses the same checks ([HasUnsentWrites]).
//
// A write leaves a place only after it is fsynced in the next one. [DropSteps] does that for a former copy, and
// causal.MergeReason.NeedsSync for a hint.
//
// # Watermark rounds
//
// A bucket's first replica runs the watermark rounds ([Leader]), which are the only rounds in this package. In
// each, every member of the cluster promises the watermark, and repair then finds all replicas identical. A
// comparison can see writes that are not fsynced yet. It counts only when the same processes have promised again,
// because each has then fsynced what was compared.
//
// A watermark needs two such rounds. After the first, all replicas have merged the writes below it. However, a node
// may have read a value just before the comparison delivered its tombstone, and may touch it afterwards. The second
// round waits for that write and merges it.
//
// A denied promise only delays a round. A restart of a node or a change of the bucket's replicas starts the rounds
// again. A flush does not, because it moves no records.
//
// Invariant: every replica has durably merged each write below the watermark, and each write that is concurrent with
// one. The only exceptions are writes that were never both acknowledged and fsynced.
package purge
