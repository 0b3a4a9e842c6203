// Package handover keeps reachable coordinators from competing for a strong key. Competing rounds are
// safe, but they can leave a write in doubt. docs/decisions/strong-keys.md#coordinators-take-turns gives the reasons.
//
// A round needs a Turn before it prepares or proposes, unless its key has only one replica. A node has the turn for
// a bucket while it holds a permit from each other replica. It keeps a permit until that replica requests one
// itself, so a stable coordinator sends no messages. This is the mutual exclusion algorithm of Ricart and Agrawala
// (1981), with the optimization of Carvalho and Roucairol (1983).
//
// # Terms
//
//   - A turn is a node's right to run rounds in one scope of a bucket.
//   - A permit is another replica's consent to this node's turns.
//   - A scope is the keys of a bucket that have one home zone. Each scope has its own permits (scope.go).
//   - A claim is this node's state for one scope: its permits, and its running and waiting rounds (bucket.go).
//   - A ticket is a logical time. It orders the nodes that want a turn in the same scope.
//   - A turn is contested if it has started without the permit of a reachable node.
//   - The [Table] holds the turns of all buckets. A scope also identifies its layout ([homeLayout]).
//
// # Invariants
//
//   - Two nodes never hold each other's permits for overlapping scopes. A node that grants a permit
//     gives up the receiver's, and ignores the responses to its earlier requests.
//   - A node grants a permit only while none of its rounds runs in the scope.
//   - The earliest ticket goes first, so no node starves and no two nodes wait for each other.
//   - A turn needs the permits of the members of the newest route that this node has seen. It also needs those of
//     the members that the route has last lost, because their rounds may still run.
//   - A round waits for the nodes that [nodestate.View.AwaitsRounds] selects, and for one that has taken the turn while
//     it was slow (bucket.slowGrantee). It does not wait for a node whose last response timed out.
//   - Nothing is persisted. A new process holds no permits.
//
// # Limits
//
// A permit carries the highest ballot counter that its sender has used in the bucket, and the next coordinator
// starts above it. It would otherwise use an old promise, and its predecessor's late messages could leave that
// write in doubt.
//
// The round of a former replica can still end in doubt, because a node does not wait for it in these cases:
//
//   - The former replica has left the cluster, or left the bucket before this node started.
//   - A later migration has removed another replica from the bucket.
//   - The former replica is slow, but not busy.
//   - The bucket now has one replica.
//
// # Goroutines and locks
//
// bucket.mu guards the state of one bucket. Messages are sent and rounds are resumed after it is
// released. Table.Run is the only goroutine.
package handover
