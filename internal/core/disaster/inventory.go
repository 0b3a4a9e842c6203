// Package disaster decides how the surviving nodes of a cluster continue: which topology they use,
// which buckets are exact, suspect or lost, and which version of each key wins. Every survivor
// computes the same Plan from the same inventories, so a recovery needs no leader. See
// docs/decisions/recovery.md.
//
// A survivor is a member that takes part in the recovery, and an inventory summarizes its store. A bucket is exact
// if its surviving copies hold every acknowledged write to a strong key, lost if no copy has survived, and
// otherwise suspect. In a restore, a bucket also counts as exact if enough snapshots agree, or if all its replicas
// are awaited. It can then still lack the writes that followed the snapshots. A snapshot is a data directory that
// was copied at an earlier time. An awaited node is a member whose snapshot may still arrive.
//
// A [Request] starts a recovery. Each [Inventory] states the [Condition] of its store, and [NewPlan] combines them.
// resolve.go chooses each key's version, and defines holders and witnesses.
package disaster

import (
	"cmp"
	"maps"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/purge"
	"unkai/internal/core/topology"
)

// Request starts a recovery. A node follows the latest request that it has received.
type Request struct {
	// Number orders the requests of a cluster. ID is random and never 0. It breaks ties, and becomes the
	// handshake ID of the recovered cluster.
	Number int    `json:"number"`
	ID     uint64 `json:"id"`
	// Survivors maps the nodes that take part to their peer addresses.
	Survivors map[kv.NodeID]string `json:"survivors"`
	// Outdated lists the survivors of which another survivor knows a later state.
	Outdated []kv.NodeID `json:"outdated,omitempty"`
	// Replaces lists the IDs of unfinished requests. A lost node may have completed one.
	Replaces []uint64 `json:"replaces,omitempty"`
	// Restored means that the directories are snapshots. With AwaitOthers, the members that are
	// not survivors are late instead of lost.
	Restored    bool `json:"restored,omitempty"`
	AwaitOthers bool `json:"await_others,omitempty"`
	// Unchanged means that the directories are not snapshots despite Restored, as after a crash of nodes
	// that still have --restored in their configuration.
	Unchanged bool `json:"unchanged,omitempty"`
	// Cancellable means that the survivors can return to their old topology until the merge begins.
	Cancellable bool `json:"cancellable,omitempty"`
	// NewIdentity gives the cluster a new public ID.
	NewIdentity bool  `json:"new_identity,omitempty"`
	Buckets     int   `json:"buckets"`
	StartedAt   int64 `json:"started_at"` // Unix milliseconds
}

// IsLaterThan reports whether r takes precedence over other, which may be nil.
func (r *Request) IsLaterThan(other *Request) bool {
	return other == nil || cmp.Or(cmp.Compare(r.Number, other.Number), cmp.Compare(r.ID, other.ID)) > 0
}

// SurvivorIDs returns the survivors in ascending order.
func (r *Request) SurvivorIDs() []kv.NodeID { return slices.Sorted(maps.Keys(r.Survivors)) }

// Includes reports whether node id takes part.
func (r *Request) Includes(id kv.NodeID) bool {
	_, ok := r.Survivors[id]
	return ok
}

// IsOutdated reports whether the directory of node id is a copy from an earlier time.
func (r *Request) IsOutdated(id kv.NodeID) bool {
	return (r.Restored && !r.Unchanged) || slices.Contains(r.Outdated, id)
}

// Condition is the state of a copy of the data. A higher value is worse.
type Condition uint8

// The conditions. Nodes persist and exchange the numbers.
const (
	Intact   Condition = iota // Has everything that the node has acknowledged
	Outdated                  // A complete snapshot of an earlier time
	Damaged                   // May lack any record
	Empty                     // Has no records
)

// String returns the condition's name.
func (c Condition) String() string {
	return [...]string{"intact", "outdated", "damaged", "empty"}[min(c, Empty)]
}

// Inventory describes what a survivor holds.
type Inventory struct {
	Node      kv.NodeID `json:"node"`
	Condition Condition `json:"condition"`
	// Corrupt lists the buckets with unreadable records.
	Corrupt topology.BucketSet `json:"corrupt,omitempty"`
	// Topology is the node's newest topology in encoded form, or nil. Accepted is not zero if the
	// node has only accepted that topology as a manager.
	Topology []byte       `json:"topology,omitempty"`
	Accepted paxos.Ballot `json:"accepted,omitzero"`
	// AliveAt is when the node last recorded that it was running, in Unix milliseconds.
	AliveAt int64 `json:"alive_at"`
	// SeenAt holds the latest AliveAt that the node has seen of each other node.
	SeenAt map[kv.NodeID]int64 `json:"seen_at,omitempty"`
	// Counter is the highest ballot counter that the node has reserved or stored.
	Counter uint64 `json:"counter"`
	// Buckets omits zero summaries. It is nil in a preview, for which the store is not read.
	Buckets map[kv.Bucket]Summary `json:"buckets"`
}

// Summary describes a node's copy of a bucket.
// Its bounds help to distinguish a deleted key from a missed write (resolve.go).
type Summary struct {
	Digest uint64 `json:"digest,omitempty"` // 0 if there are no records
	purge.Bounds
}
