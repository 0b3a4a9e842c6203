package api

import (
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// StoreFaults is what a node reports to its peers about its store and its other faults. The zero value
// means that it has none.
type StoreFaults struct {
	// Damage is why the node keeps its store closed and does not serve, or "".
	Damage       string `json:"damage,omitempty"`
	CorruptKeys  int64  `json:"keys,omitempty"`
	MissingFiles int64  `json:"files,omitempty"`
	// Buckets is a bitmap of the buckets with unreadable records.
	Buckets topology.BucketSet `json:"buckets,omitempty"`
	// BallotWarning reports that the node is running out of Paxos ballots. It affects no bucket.
	BallotWarning string `json:"ballot_warning,omitempty"`
	// HintLoss is why the node may have lost the writes that it held for unreachable replicas. It stays set
	// until an operator acknowledges the loss. It affects no bucket.
	HintLoss string `json:"hint_loss,omitempty"`
	// Findings holds what the node cannot do, and what it has found that a peer cannot do.
	Findings []Finding `json:"-"`
}

// IsZero reports whether the node has nothing to report.
func (f StoreFaults) IsZero() bool {
	return f.Damage == "" && !f.IsCorrupt() && f.BallotWarning == "" && f.HintLoss == "" && len(f.Findings) == 0
}

// IsCorrupt reports whether the node has unreadable records.
func (f StoreFaults) IsCorrupt() bool { return f.CorruptKeys > 0 || len(f.Buckets) > 0 }

// affectsBucket reports whether the node counts as down for a bucket. Damage or corruption that is reported without
// a list of buckets affects all of them.
func (f StoreFaults) affectsBucket(b kv.Bucket) bool {
	if len(f.Buckets) == 0 {
		return f.Damage != "" || f.IsCorrupt()
	}
	return f.Buckets.Has(b)
}

// ClusterFaults holds the reports of the nodes that have any fault.
type ClusterFaults map[kv.NodeID]StoreFaults

// IsCorruptFunc returns the predicate for the replicas that count as down, or nil if there are none.
func (c ClusterFaults) IsCorruptFunc() topology.IsCorruptFunc {
	if len(c) == 0 {
		return nil
	}
	return func(id kv.NodeID, b kv.Bucket) bool { return c[id].affectsBucket(b) }
}

// CorruptNode is a serving node with unreadable records that are not restored yet.
type CorruptNode struct {
	Node         string `json:"node"`
	Keys         int64  `json:"keys"` // The corrupt keys found so far
	MissingFiles int64  `json:"missing_files"`
}

// Describe returns the extent of the corruption.
func (n CorruptNode) Describe() string {
	text := "some records are unreadable"
	if n.Keys > 0 {
		text = fmt.Sprintf("%d of its keys cannot be read", n.Keys)
	}
	if n.MissingFiles > 0 {
		text += fmt.Sprintf("; it lacks %d of its files", n.MissingFiles)
	}
	return text
}

// DamagedNode is a running node that does not serve, because its store is damaged, missing or
// outdated.
type DamagedNode struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}
