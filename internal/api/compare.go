package api

import (
	"encoding/binary"
	"hash/fnv"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
)

// After a recovery has lost data, unkai restore --merge compares the keys of a backup with those of the
// cluster. It uses the results to decide which values to restore.

// CompareRequest is the body of POST /v1/recover/compare.
type CompareRequest struct {
	Keys []BackupKey `json:"keys"`
}

// BackupKey describes a key in a backup. It has two digests, because a comparison needs two tests:
//
//   - Digest helps to recognize the same write. After a recovery, a node may know only the counter of a value's CAS
//     unique, and then confirms a match with Digest. It covers only the values and flags, because a touch changes the
//     expiration time of a write and keeps its unique.
//   - Observed shows whether a client could see any difference. It also covers the expiration times and stale flags.
type BackupKey struct {
	Key    []byte `json:"key"`
	CAS    uint64 `json:"cas,omitempty"` // 0 if the backup has none
	Digest uint64 `json:"digest"`        // See DigestItems
	// Observed is the [observable.Digest] of the key's items, and Expiries has their expiration times.
	Observed uint64  `json:"observed,omitempty"`
	Expiries []int64 `json:"expiries,omitempty"`
}

// NewBackupKey describes a key with its item and siblings.
func NewBackupKey(key []byte, items ...kv.Item) BackupKey {
	k := BackupKey{Key: key, CAS: items[0].CAS, Digest: DigestItems(items...), Observed: observable.Digest(items...)}
	for i := range items {
		k.Expiries = append(k.Expiries, items[i].Expiry)
	}
	return k
}

// Matches reports whether no client could tell the backup's items from these.
func (k *BackupKey) Matches(items ...kv.Item) bool {
	return k.Observed == observable.Digest(items...)
}

// MatchesExpiries reports whether the backup's items expire when these do. It ignores those that have expired.
func (k *BackupKey) MatchesExpiries(now int64, items ...kv.Item) bool {
	var current []int64
	for i := range items {
		current = append(current, items[i].Expiry)
	}
	pending := func(all []int64) []int64 {
		return slices.DeleteFunc(slices.Sorted(slices.Values(all)), func(at int64) bool { return at != 0 && at <= now })
	}
	return slices.Equal(pending(k.Expiries), pending(current))
}

// CompareResponse has one result for each key of a CompareRequest.
type CompareResponse struct {
	Results []KeyComparison `json:"results"`
	// Now is the cluster time before the comparison, in Unix milliseconds.
	Now int64 `json:"now,omitempty"`
	// ReportsRemovals is always true.
	//
	// COMPAT(0.9.0): Its nodes omit it. They report a key as missing if it was deleted or flushed before the loss.
	ReportsRemovals bool `json:"reports_removals"`
}

// KeyComparison is the state of a key in the cluster, relative to a backup.
type KeyComparison struct {
	State KeyState `json:"state"`
	// CAS is the unique with which a client can replace the value.
	CAS uint64 `json:"cas,omitempty"`
	// Expiry is the expiration time that was read with CAS. A touch changes only this field.
	Expiry int64 `json:"expiry,omitempty"`
	// FlushEpoch is the epoch of the last flush that covered the key, or 0.
	FlushEpoch uint32 `json:"flush_epoch,omitempty"`
	// MayPrecedeLoss qualifies KeyDeleted: the delete or the expired value may be older than the backup. It also
	// qualifies KeyCurrent: the key expires earlier than in the backup or never, and that may be the older state.
	MayPrecedeLoss bool `json:"may_precede_loss,omitempty"`
	// IsWrittenSince qualifies KeyCurrent: the key differs from the backup, and was written since the loss.
	IsWrittenSince bool `json:"written_since,omitempty"`
}

// MergeProgress is the body of POST /v1/recover/merged. The zero value means that a merge has completed.
type MergeProgress struct {
	// StartsBackupAt, if not 0, means that the merge of a backup with this time starts.
	StartsBackupAt int64 `json:"starts_backup_at,omitempty"`
}

// KeyState is the KeyComparison.State.
type KeyState string

// The states of a key.
const (
	KeyMissing   KeyState = "missing"   // It has no value, and no sign of a removal after the backup
	KeyDeleted   KeyState = "deleted"   // It was deleted, flushed or found expired after the backup
	KeyCurrent   KeyState = "current"   // The cluster has the same value or a newer one
	KeyOutdated  KeyState = "outdated"  // The backup has a newer value or expiration time
	KeyDifferent KeyState = "different" // Either value may be newer
)

// DigestItems returns a digest of the values and flags of a key's siblings, in any order. A touch does not
// change it.
func DigestItems(items ...kv.Item) (sum uint64) {
	for i := range items {
		v, _ := observable.Of(&items[i])
		h := fnv.New64a()
		h.Write(binary.LittleEndian.AppendUint32(nil, v.Flags))
		h.Write(v.Raw)
		sum += h.Sum64()
	}
	return sum
}
