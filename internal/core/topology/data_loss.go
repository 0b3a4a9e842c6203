package topology

import (
	"math/bits"
	"slices"

	"unkai/internal/core/kv"
)

// DataLoss lists the buckets in which an operator has accepted a loss. It stays in the topology
// until an operator acknowledges it.
//
// A loss results from a recovery, or from giving up lost replicas. The operator can then merge a backup
// into the cluster to restore the missing keys. Epoch separates the changes that followed the loss, which the
// merge must keep, from the older data.
type DataLoss struct {
	Suspect BucketSet `json:"suspect,omitempty"` // They may lack acknowledged writes
	Lost    BucketSet `json:"lost,omitempty"`    // They restarted empty
	// Epoch is the first epoch after the latest loss. It is 0 if the cluster's feature level was below backupMergeLevel
	// at the time.
	Epoch kv.Epoch `json:"epoch,omitempty"`
	// BackupMerged means that the merge of a backup has completed since the loss. It selects the operator's next step.
	// Until it is set, the sweeper does not expire the items that survived the loss, because the merge would mistake
	// their tombstones for deletes.
	BackupMerged bool `json:"backup_merged,omitempty"`
	// OldestBackupAt is the time of the oldest backup whose merge has started, in Unix milliseconds, or 0. The keys
	// that this merge restores count as written since the loss, so the merge of a newer backup keeps them. That merge
	// uses this field to warn that their values may come from the older backup.
	OldestBackupAt int64 `json:"oldest_backup_at,omitempty"`
}

// IsZero reports whether no bucket is listed.
func (l DataLoss) IsZero() bool { return len(l.Suspect)+len(l.Lost) == 0 }

// RecordsDeletes reports whether every delete in bucket b must leave a tombstone, even if the key is
// absent. Those tombstones keep the merge of a backup from restoring deleted keys.
func (l *DataLoss) RecordsDeletes(b kv.Bucket) bool {
	return l.Epoch != 0 && (l.Suspect.Has(b) || l.Lost.Has(b))
}

// Precedes reports whether a change in bucket b and epoch e is known to have followed the loss.
func (l *DataLoss) Precedes(b kv.Bucket, e kv.Epoch) bool {
	return l.RecordsDeletes(b) && e >= l.Epoch
}

// IsChangedSinceLoss reports whether a key was flushed or written after the loss. lastWrite is 0 for a
// key without a record.
func (v *View) IsChangedSinceLoss(key []byte, lastWrite kv.Epoch) bool {
	return v.DataLoss.Precedes(v.Space().Bucket(v.Space().Hash(key)), max(lastWrite, v.FlushEpochOf(key)))
}

// addDataLoss records a loss that takes effect in epoch e. A bucket in both lists counts as lost.
// It keeps the buckets of earlier losses, but resets BackupMerged and OldestBackupAt.
func (v *View) addDataLoss(suspect, lost []kv.Bucket, e kv.Epoch) {
	l := v.DataLoss
	if len(suspect)+len(lost) > 0 && v.FeatureLevel() >= backupMergeLevel {
		l.Epoch = e
	}
	allLost := NewBucketSet(slices.Concat(l.Lost.Buckets(), lost))
	suspect = slices.DeleteFunc(slices.Concat(l.Suspect.Buckets(), suspect), allLost.Has)
	v.DataLoss = DataLoss{Suspect: NewBucketSet(suspect), Lost: allLost, Epoch: l.Epoch}
}

// SetDataLoss replaces the list of suspect and lost buckets.
func (t *Topology) SetDataLoss(l DataLoss) Topology {
	next := t.cloneNext()
	next.DataLoss = l
	return next
}

// BucketSet is a bitmap of buckets. The empty set is nil.
type BucketSet []byte

// NewBucketSet returns the set of the given buckets.
func NewBucketSet(buckets []kv.Bucket) BucketSet {
	var s BucketSet
	for _, b := range buckets {
		s.Add(b)
	}
	return s
}

// Add adds a bucket. A set that belongs to a Topology must not be modified.
func (s *BucketSet) Add(b kv.Bucket) {
	if at := int(b) / 8; at >= len(*s) {
		*s = append(*s, make(BucketSet, at+1-len(*s))...)
	}
	(*s)[b/8] |= 1 << (b % 8)
}

// Len returns the number of buckets in the set.
func (s BucketSet) Len() (n int) {
	for _, x := range s {
		n += bits.OnesCount8(x)
	}
	return n
}

// Has reports whether b is in the set.
func (s BucketSet) Has(b kv.Bucket) bool { return int(b/8) < len(s) && s[b/8]&(1<<(b%8)) != 0 }

// Buckets returns the members of the set in ascending order.
func (s BucketSet) Buckets() (out []kv.Bucket) {
	for b := range 8 * len(s) {
		if s.Has(kv.Bucket(b)) {
			out = append(out, kv.Bucket(b))
		}
	}
	return out
}

// CoveringReplicas returns how many intact replicas of bucket b together hold all of its
// acknowledged writes: N-W+1.
func (v *View) CoveringReplicas(b kv.Bucket) int {
	n := len(v.Route(b).CurrentReplicas())
	_, write := v.quorumSizes(n)
	return n - write + 1
}

// UncoveredBuckets returns the buckets for which node id may hold the last or the newest copy of a
// key. isIntact reports whether another node's replica of a bucket is known to be intact.
//
// A route lists a retired seat as node ID 0, which never counts as intact.
func (p *Placement) UncoveredBuckets(
	id kv.NodeID, isIntact func(kv.NodeID, kv.Bucket) bool,
) (out []kv.Bucket) {
	self, _ := p.Node(id)
	for i := range p.ReplicaSets {
		b, s := kv.Bucket(i), &p.ReplicaSets[i]
		if !slices.Contains(s.Replicas, self.Seat) && !slices.Contains(s.Leaving, self.Seat) {
			continue
		}
		missing := p.CoveringReplicas(b)
		for _, other := range p.Route(b).CurrentReplicas() {
			if missing > 0 && other != 0 && other != id && isIntact(other, b) {
				missing--
			}
		}
		if missing > 0 {
			out = append(out, b)
		}
	}
	return out
}
