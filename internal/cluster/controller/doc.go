// Package controller advances the topology automatically. It attaches new nodes, runs each job to
// its end, restores missing replicas and replaces dead nodes.
//
// Every node runs a Controller and tracks which nodes are unreachable or drained. Only the Controller of the leader
// ([topology.Placement.Leader]) changes the topology. On each poll it does the first of these that applies:
//
//  1. It commits a pending proposal.
//  2. It cancels an expired mode change, or an automatic job whose dead node has returned or whose
//     receiver is unreachable.
//  3. It advances migrating buckets.
//  4. It records the old bucket copies that nodes have deleted.
//  5. It advances or ends the running job.
//  6. It removes drained nodes.
//  7. It starts a job that attaches new nodes, re-replicates buckets or replaces a dead node.
//
// Before step 2 it also replaces managers that have been unreachable for a long time, and adds
// missing managers.
//
// # Terms
//
//   - A poll is one pass of [Controller.Run].
//   - An automatic job is one that the controller has started itself.
//   - A node is dead if it has been unreachable for the auto-replace delay.
//   - A spare is an empty node that waits to be attached automatically, and can replace a dead one.
//   - A receiver is a node that gets new buckets in a job.
//   - A wave is the buckets that migrate at the same time.
//   - A load is a node's report of its storage use and connections ([NodeReport]).
//   - The leader publishes its pending automatic actions as forecasts ([api.Forecast]). A [cooldown] limits how often
//     it plans a blocked job.
//   - Package topology defines the steps of a migration, plans and failure domains.
//
// # Concurrency
//
// A job's state is in the topology, so any new leader can continue it. Two nodes may both act as leader, briefly or
// during a network partition. That is safe: the managers commit one change at a time, and a change is dropped if
// the topology has moved on since the poll.
//
// The goroutine that calls Run owns all state, so there are no locks. LeaderSince and NotifyChange
// are safe to call from other goroutines.
package controller
