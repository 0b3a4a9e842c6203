package replica

import (
	"cmp"
	"iter"
	"math/bits"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/rediskey"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// Trees summarizes a replica's buckets: their Merkle trees and their usage per namespace.
//
// Repair and migration compare the Merkle trees of two replicas to find the keys that differ. This file
// keeps a tree up to date as records change. tree_rebuild.go builds it from a scan, and usage.go has the usage
// counters.
type Trees struct {
	// Presize gives small buckets deeper Merkle trees than they need, so that they can grow without a
	// scan. It must be set before the replica's first call.
	Presize bool

	replica *Local // The source of rebuilds
	buckets []tree
	usage   usageTracker
}

// tree holds the Merkle tree and the usage counters of one bucket. One scan builds both, and every
// change updates them.
//
// A write updates the tree under the key lock, after the engine has applied it. A purge also
// updates the tree under the key lock, but it holds no key lock while the engine removes the
// record. It therefore registers with tryBeginPurge first.
//
// A rebuild scans a snapshot of the store while writes continue.
//
// mu guards all fields that are not atomic.
type tree struct {
	// The fields that a write touches share one cache line.
	mu          sync.Mutex
	built       bool // digests is valid
	tracking    bool // duringSnapshot, afterSnapshot or omitted is set
	countsUsage bool // usage follows the writes
	blockPurges bool // A snapshot is being taken, or Local.Checkpoint has saved the tree for a shutdown
	// skippedCorrupt means that the last rebuild left out corrupt records.
	skippedCorrupt bool
	isSurveyed     bool                 // A scan is collecting surveyed
	absent         rediskey.DatabaseSet // The Redis databases of which the bucket has no visible record
	digests        merkle.Tree
	// During a rebuild, duringSnapshot has the latest versions of keys that changed while the
	// snapshot was taken, and afterSnapshot has the changes since.
	// The snapshot may or may not include the former, so the rebuild uses those versions in place of the snapshot's.
	duringSnapshot map[string]keyVersion
	afterSnapshot  *merkle.Tree
	activePurges   int // Purges between tryBeginPurge and endPurge
	activeBulks    int // Running bulk installs, which block purges
	generation     int // Incremented by invalidate

	// listed counts the records that repair has listed while the tree was too shallow.
	listed int64
	// requestedDepth is the depth that a migration last asked for.
	requestedDepth int
	// omitted has the key hashes of the corrupt records that the last scan left out. A write or purge
	// may still read the version of such a record, which it must not subtract from the tree.
	omitted hashSet

	corrections atomic.Int64 // Rebuilds that found the tree or the counters wrong
	rebuilding  atomic.Bool  // Admits one rebuild at a time
	hasOmitted  atomic.Bool  // While unset, a write that keeps the version, such as a promise, skips mu
	usage       bucketUsage
	surveyed    rediskey.DatabaseSet // The databases that were written while isSurveyed is set (scan_databases.go)
	_           [54]byte             // Pads the struct to whole cache lines
}

type hashSet map[uint64]struct{}

// keyVersion is what one record adds to a tree and to the usage counters.
type keyVersion struct {
	hash   uint64
	ballot kv.Ballot // The RecordVersion, or 0 if the key has no record
	slot   int       // The counter that usage belongs to
	usage  tally
}

// RecordVersion returns the version that represents a record in the Merkle tree. Records of a key
// with equal versions are identical.
func RecordVersion(r *store.Record) kv.Ballot {
	if len(r.CausalMeta) > 0 {
		return r.Promise // Holds the digest of the causal record
	}
	return r.Ballot
}

// applyWrite records that next, which may lack its value of valueLen bytes, has replaced old.
func (t *tree) applyWrite(hash uint64, key []byte, old *store.ReadResult, next *store.Record, valueLen int) {
	oldVersion, nextVersion := RecordVersion(&old.Record), RecordVersion(next)
	if old.CausalMetaLen > 0 {
		oldVersion = old.Record.Promise // RecordVersion needs CausalMeta, which Head omits
	}
	if oldVersion == nextVersion && old.Record.Epoch == next.Epoch {
		if t.hasOmitted.Load() { // The write may have made an omitted record readable
			t.mu.Lock()
			t.invalidateIfOmitted(hash)
			t.mu.Unlock()
		}
		return
	}
	t.mu.Lock()
	t.applyChangeLocked(hash, key, oldVersion, nextVersion)
	if t.countsUsage {
		t.countChange(key, old, next, valueLen)
	}
	t.mu.Unlock()
}

// applyPurge records that a record has been purged.
func (t *tree) applyPurge(g *sweep.Tombstone) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// The Merkle tree covers the digest of an always-writable record, and the ballot of a strong one.
	t.applyChangeLocked(g.Hash, g.Key, cmp.Or(g.Digest, g.Ballot), 0)
	if t.countsUsage {
		t.countPurge(g)
	}
}

func (t *tree) applyChangeLocked(hash uint64, key []byte, old, next kv.Ballot) {
	t.markPresent(rediskey.DatabaseOf(key))
	if t.built {
		t.digests.Update(hash, old, next)
	}
	if t.tracking {
		t.trackChange(hash, key, old, next)
	}
}

// trackChange records a change for a running rebuild. A change to an omitted
// record invalidates the tree.
func (t *tree) trackChange(hash uint64, key []byte, old, next kv.Ballot) {
	t.invalidateIfOmitted(hash)
	if t.duringSnapshot != nil {
		t.duringSnapshot[string(key)] = keyVersion{hash: hash, ballot: next}
	} else if t.afterSnapshot != nil {
		t.afterSnapshot.Update(hash, old, next)
	}
}

// invalidateIfOmitted handles a change to a key that the tree may have omitted. The caller must hold
// t.mu.
func (t *tree) invalidateIfOmitted(hash uint64) {
	if _, ok := t.omitted[hash]; ok {
		delete(t.omitted, hash)
		t.invalidateLocked()
	}
}

func (t *tree) updateTracking() {
	t.hasOmitted.Store(len(t.omitted) > 0)
	t.tracking = t.duringSnapshot != nil || t.afterSnapshot != nil || len(t.omitted) > 0
}

// tryBeginPurge registers a purge, unless a snapshot or bulk install is in progress. A purge and a
// later write can reach the tree in reverse order, which would leave the wrong version in
// duringSnapshot.
func (t *tree) tryBeginPurge() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.blockPurges || t.activeBulks > 0 {
		return false
	}
	t.activePurges++
	return true
}

// tryBeginBulk registers a bulk install, unless a purge is running. A purge could raise the minimum ballot and
// remove a record between the install's checks of the two.
func (t *tree) tryBeginBulk() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.activePurges > 0 {
		return false
	}
	t.activeBulks++
	return true
}

// endBulk ends a bulk install and adds the entries to the tree, except those whose indexes are in
// skipped.
func (t *tree) endBulk(entries []store.Entry, skipped []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.activeBulks--
	for i := range entries {
		if len(skipped) > 0 && skipped[0] == i {
			skipped = skipped[1:]
			continue
		}
		e := &entries[i]
		t.applyChangeLocked(e.Hash, e.Key, 0, RecordVersion(&e.Record))
		if t.countsUsage {
			t.countChange(e.Key, &noRecord, &e.Record, len(e.Record.Item.Value))
		}
	}
}

func (t *tree) endPurge() {
	t.mu.Lock()
	t.activePurges--
	t.mu.Unlock()
}

// invalidate discards the tree after a change that it could not track. A running rebuild fails.
func (t *tree) invalidate() {
	t.mu.Lock()
	t.invalidateLocked()
	t.mu.Unlock()
}

func (t *tree) invalidateLocked() {
	t.markPresent(rediskey.AllDatabases)
	t.built = false
	t.digests = merkle.Tree{}
	t.afterSnapshot = nil
	t.setCounters(nil, false /* isExact */)
	t.updateTracking()
	t.generation++
}

// resetToEmpty resets the tree of a dropped bucket. No write may be in flight.
func (t *tree) resetToEmpty(bucketBits uint, depth int) {
	t.invalidate()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.activePurges == 0 { // A running purge would still subtract its record
		t.digests = *merkle.New(bucketBits, depth)
		t.built = true
		t.skippedCorrupt = false
		t.setCounters(nil, true /* isExact */)
	}
	t.absent = rediskey.AllDatabases
	t.omitted = nil
	t.updateTracking()
}

// tryDeepen gives a tree at least minDepth levels if that needs no scan, because it is presized or
// empty. It reports whether it succeeded.
func (t *tree) tryDeepen(bucketBits uint, minDepth int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.requestedDepth = minDepth
	isEmpty := t.built && t.digests.Records() == 0 && t.digests.Root() == 0
	if isEmpty && t.digests.Depth() < minDepth {
		t.digests = *merkle.New(bucketBits, minDepth)
	}
	return t.built && t.digests.Depth() >= minDepth
}

// TreeInfo summarizes a bucket's Merkle tree.
type TreeInfo struct {
	Built          bool // If false, retry after a rebuild
	SkippedCorrupt bool // The last rebuild left out corrupt records
	Shallow        bool // A rebuild would give the tree at least four times as many leaves
	Depth          int
	Records        int64
	Root           uint64
}

// TreeInfo returns a summary of a bucket's Merkle tree.
func (ts *Trees) TreeInfo(b kv.Bucket) TreeInfo {
	t := &ts.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.built {
		return TreeInfo{}
	}
	return TreeInfo{
		Built:          true,
		SkippedCorrupt: t.skippedCorrupt,
		Shallow:        t.isShallow(),
		Depth:          ts.usefulDepth(t),
		Records:        t.digests.Records(),
		Root:           t.digests.Root(),
	}
}

// AppendDigests appends the digests of the given nodes at one level of a bucket's Merkle tree. It
// returns false if the tree is not built or lacks one of the nodes.
func (ts *Trees) AppendDigests(dst []uint64, b kv.Bucket, level int, nodes iter.Seq[uint32]) ([]uint64, bool) {
	t := &ts.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.built || level > t.digests.Depth() {
		return dst, false
	}
	for n := range nodes {
		if n >= 1<<level {
			return dst, false
		}
		dst = append(dst, t.digests.Digest(level, n))
	}
	return dst, true
}

// isShallow reports whether the bucket has outgrown its tree. Such a tree is still correct, but it
// locates differences less precisely. The caller must hold t.mu.
func (t *tree) isShallow() bool { return t.built && t.digests.TargetDepth() > t.digests.Depth()+1 }

// maxListedWhileShallow is the number of listed records at which even a large bucket's tree is
// deepened. It keeps repair from listing leaves that do not fit into a message.
const maxListedWhileShallow = 4096

// countListed records that repair has listed n records.
func (t *tree) countListed(n int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isShallow() {
		t.listed += n
	}
}

// NeedsRebuild reports whether a bucket's Merkle tree is not built or its usage is not counted. A
// bucket that has merely grown needs no rebuild until repair has listed about as many of its records
// as the rebuild reads. NeedsRebuild shrinks a tree that is too deep.
func (ts *Trees) NeedsRebuild(b kv.Bucket) bool {
	ts.syncUsage()
	t := &ts.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	lacksUsage := t.countsUsage && !t.usage.counted
	if !t.built || lacksUsage {
		return true
	}
	if target := max(t.digests.TargetDepth(), ts.minTreeDepth()); target < t.digests.Depth() {
		t.digests.Shrink(target)
	}
	return t.isShallow() && t.listed >= min(t.digests.Records(), maxListedWhileShallow)
}

const (
	// With Trees.Presize, all trees together have at least 2^presizedLeafBits leaves, or 4 MiB. That
	// is enough for ten million records.
	presizedLeafBits = 19
	// maxPresizedDepth limits a presized tree to 1,024 leaves if the cluster has few buckets.
	maxPresizedDepth = 10
)

func (ts *Trees) minTreeDepth() int {
	if !ts.Presize {
		return merkle.MinDepth
	}
	return min(max(presizedLeafBits-int(ts.bucketBits()), merkle.MinDepth), maxPresizedDepth)
}

// usefulDepth returns the depth at which t should be compared. It hides the levels of a presized
// tree that its records do not need yet, which would only add requests. The caller must hold t.mu.
func (ts *Trees) usefulDepth(t *tree) int {
	depth := t.digests.Depth()
	if depth > ts.minTreeDepth() {
		return depth
	}
	return min(depth, max(merkle.DepthFor(t.digests.Records()), t.requestedDepth))
}

// bucketBits returns the number of hash bits that select the bucket.
func (ts *Trees) bucketBits() uint { return uint(bits.TrailingZeros(uint(len(ts.buckets)))) }
