// Package topology defines a cluster's configuration and the rules for changing it. A Topology embeds
// these parts, and each part's methods use only its own state:
//
//	Topology                changes, validation and encoding
//	  Placement             replica sets and managers: migrations and fault tolerance
//	    View                routes; all that the data path sees
//	      NodeTable, NamespaceTable, FlushTable, Features
//	  JobTable, UserTable, IndexTable
//
// The package does no I/O and has no goroutines or locks. A method that makes a change leaves its
// receiver untouched and returns a new Topology with the next epoch. The managers then agree on it
// with Paxos (see internal/cluster/manager). Seal validates a topology and computes its routes, after
// which it is safe for concurrent reads.
//
// The package uses these terms:
//
//   - Each bucket has an epoch of its own ([Route.Epoch]), besides the topology's [kv.Epoch].
//   - N is the replication factor, R the read quorum and W the write quorum.
//   - A topology is sealed once Seal has run. It must not change afterwards.
//   - The managers are the few nodes that vote on the next topology. One of them is the leader, which advances jobs
//     ([Placement.Leader]).
//   - A member is a node that the topology lists, in its current [kv.Incarnation]. The first incarnation is 1.
//   - A node is recognised if it has joined but has no buckets, and attached once it is to hold its share.
//   - Replica sets refer to nodes by [kv.Seat], so an emptied node does not count as its former replica. A seat
//     is active while a member has it. It is retired when that node is removed or loses its data, and then counts
//     as a replica that is permanently down. A recovery gives its survivors new seats within the same incarnation.
//   - A node's share is the number of bucket replicas that its weight entitles it to.
//   - A leaving node is drained when no replica set includes it.
//   - A bucket is deferred if its job must start its migration later (Job.HasDeferred).
//   - The head is the encoding of everything except the replica sets.
//   - [Change], [Job] and [Plan] describe a change of the placement (change.go). [DataLoss] has the suspect and lost
//     buckets, and lost_replicas.go explains when an operator gives up replicas.
//   - [NamespaceSettings] defines caches, home zones and local namespaces. tolerance.go defines failure domains, and
//     [Health] the fault tolerance.
//   - A key's [Home] is its home zone or the home node. It decides which replica coordinates the key.
//   - A topology travels whole or as a delta (encoding.go), which can hold a patch of the head (patch.go). Nodes
//     compare topologies by their digests (digest.go).
//   - Package controller explains auto-replace, and package causal late writes.
//
// A job migrates each bucket in these steps (see docs/decisions/replication.md#bucket-migration):
//
//  1. Queued: ReplicaSet.Queued names the target set. Quorums are unchanged.
//  2. Joining: writes need quorums of the old and the new set while existing data is copied.
//  3. Switched: after IsCopied, the new set serves reads and the old one becomes ReplicaSet.Leaving.
//  4. Released: after CanRelease, writes go to the new set only.
//  5. Deleted: former replicas stay in ReplicaSet.PendingDelete until ConfirmDeletes.
package topology
