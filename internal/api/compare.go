package api

import (
	"encoding/binary"
	"hash/fnv"

	"unkai"
)

// After a recovery has lost data, unkai restore --merge compares the keys of a backup with those of the
// cluster. It uses the results to decide which values to restore.

// CompareRequest is the body of POST /v1/recover/compare.
type CompareRequest struct {
	Keys []BackupKey `json:"keys"`
}

// BackupKey describes a key in a backup.
type BackupKey struct {
	Key    []byte `json:"key"`
	CAS    uint64 `json:"cas,omitempty"` // 0 if the backup has none
	Digest uint64 `json:"digest"`        // See DigestItems
}

// CompareResponse has one result for each key of a CompareRequest.
type CompareResponse struct {
	Results []KeyComparison `json:"results"`
}

// KeyComparison is the state of a key in the cluster, relative to a backup.
type KeyComparison struct {
	State KeyState `json:"state"`
	// CAS is the unique with which a client can replace the value.
	CAS uint64 `json:"cas,omitempty"`
	// MayPrecedeLoss qualifies KeyDeleted: the delete or the expired value may be older than the backup.
	MayPrecedeLoss bool `json:"may_precede_loss,omitempty"`
}

// KeyState is the KeyComparison.State.
type KeyState string

// The states of a key.
const (
	KeyMissing   KeyState = "missing"   // It has no value, and no sign of a removal after the loss
	KeyDeleted   KeyState = "deleted"   // It was deleted, flushed or found expired after the loss
	KeyCurrent   KeyState = "current"   // The cluster has the same value or a newer one
	KeyOutdated  KeyState = "outdated"  // The backup has a newer value
	KeyDifferent KeyState = "different" // Either value may be newer
)

// DigestItems returns a digest of the values and flags of a key's siblings, in any order.
func DigestItems(items ...unkai.Item) (sum uint64) {
	for i := range items {
		h := fnv.New64a()
		h.Write(binary.LittleEndian.AppendUint32(nil, items[i].Flags))
		h.Write(items[i].Value)
		sum += h.Sum64()
	}
	return sum
}
