package frontend

import (
	"hash/maphash"
	"slices"
)

// RecentLocks holds the hashes of the last keys that a connection tried to create with add or SET NX, newest
// first. Clients use such keys as locks. Consecutive deletes of a pipeline run concurrently, but the delete
// that releases a lock must wait for the earlier ones, so a protocol must recognize it. A hash collision only
// causes a needless wait. docs/CONSISTENCY.md states the rule, and the number of keys.
type RecentLocks [4]uint32

var lockSeed = maphash.MakeSeed()

// hashLock never returns 0, which marks an unused entry.
func hashLock(key []byte) uint32 { return uint32(maphash.Bytes(lockSeed, key)) | 1 }

// Add records a key in place of the oldest one.
func (l *RecentLocks) Add(key []byte) {
	if hash := hashLock(key); hash != l[0] { // A waiting client repeats its request
		copy(l[1:], l[:])
		l[0] = hash
	}
}

// MayContain reports whether the hash of key is recorded.
func (l *RecentLocks) MayContain(key []byte) bool {
	return l[0] != 0 && slices.Contains(l[:], hashLock(key))
}
