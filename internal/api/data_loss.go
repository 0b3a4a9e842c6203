package api

import (
	"maps"
	"slices"

	"unkai/internal/core/topology"
)

// DataLoss lists the buckets that a recovery (unkai recover) could not restore exactly, or whose replicas a job
// gave up (--give-up-lost). A cluster reports it until an operator runs unkai recover --acknowledge.
type DataLoss struct {
	Suspect []int `json:"suspect_buckets"` // May lack acknowledged writes
	Lost    []int `json:"lost_buckets"`    // Restarted empty
	// BackupMerged means that unkai restore --merge has completed since the last loss.
	BackupMerged bool `json:"backup_merged,omitempty"`
	// OldestBackupAt is the time of the oldest backup whose merge has started, in Unix milliseconds, or 0.
	OldestBackupAt int64 `json:"oldest_backup_at,omitempty"`
	// Hints is set only in the response to an acknowledgment. See Status.HintLoss.
	Hints []HintLoss `json:"hint_loss,omitempty"`
}

// HintLoss is a node that may have lost hints: writes to always-writable keys that it held for their replicas.
type HintLoss struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

// ListHintLosses returns the unacknowledged losses, sorted by node.
func (c ClusterFaults) ListHintLosses() (out []HintLoss) {
	for _, id := range slices.Sorted(maps.Keys(c)) {
		if reason := c[id].HintLoss; reason != "" {
			out = append(out, HintLoss{Node: id.String(), Reason: reason})
		}
	}
	return out
}

// NewDataLoss lists the buckets of l. The lists are never nil.
func NewDataLoss(l topology.DataLoss) DataLoss {
	return DataLoss{
		Suspect: bucketNumbers(l.Suspect), Lost: bucketNumbers(l.Lost),
		BackupMerged: l.BackupMerged, OldestBackupAt: l.OldestBackupAt,
	}
}

func bucketNumbers(s topology.BucketSet) []int {
	out := []int{}
	for _, b := range s.Buckets() {
		out = append(out, int(b))
	}
	return out
}
