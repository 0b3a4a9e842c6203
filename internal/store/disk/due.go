package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// This file maintains the due index. It has one entry for each record whose store.DueTime is not NeverDue. The
// entry is written in the record's batch. Its time is the record's store.Extension.IndexedDue if that is set, and
// otherwise the due time. See docs/decisions/deletes-and-expiration.md.
//
// Entries that are due soon are called recent. They stay in memory and are persisted in
// shared pages (due_recent.go). A backfill rebuilds entries from the records (due_backfill.go).

const (
	dueKeyPrefixLen = 1 + 2 + 6 + 8 // Key space, bucket, due time and hash
	noDueEntry      = math.MaxInt64 // Later than every due time
)

func appendDueKey(dst []byte, b kv.Bucket, due int64, hash uint64, key []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, layout.DueSpace), uint64(b)<<48|uint64(due))
	return append(binary.BigEndian.AppendUint64(dst, hash), key...)
}

// splitDueKey parses the Pebble key of an index entry. The entry's key aliases p.
func splitDueKey(p []byte) (store.DueEntry, bool) {
	if len(p) < dueKeyPrefixLen {
		return store.DueEntry{}, false
	}
	due := int64(binary.BigEndian.Uint64(p[1:])) & store.MaxDue
	return store.DueEntry{Due: due, Hash: binary.BigEndian.Uint64(p[9:]), Key: p[dueKeyPrefixLen:]}, true
}

// dueRange returns the half-open key range of a bucket's entries with due times from from to to.
func dueRange(b kv.Bucket, from, to int64) (lower, upper []byte) {
	const timePrefixLen = dueKeyPrefixLen - 8
	lower = appendDueKey(nil, b, from, 0, nil)[:timePrefixLen]
	upper = layout.PrefixEnd(appendDueKey(nil, b, to, 0, nil)[:timePrefixLen])
	return lower, upper
}

// dueIndex scans and rebuilds the due index.
type dueIndex struct {
	storage
	commits    *committer
	scanStored func(b kv.Bucket, ranges []store.HashRange, withBodies bool) storedScan
	now        func() int64
	backfilled atomic.Int64  // The buckets below this one have all their entries
	sweptEpoch atomic.Uint32 // See store.PersistentDueIndex

	// Only the committer uses these fields.
	resets    int   // Times that a corrupt index was deleted since Open
	lastReset int64 // Unix milliseconds
}

// dueWriter adds index changes to the committer's batches.
type dueWriter struct {
	heads  []dueHead     // Indexed by bucket
	added  []dueAddition // Expiration times in the batch being built
	recent recentDue
}

// dueAddition is an entry that must lower its bucket's dueHead once it is committed.
type dueAddition struct {
	bucket kv.Bucket
	due    int64
}

// dueHead is a lower bound on the expiration times of a bucket's entries, except the recent ones in memory.
// Pebble keeps the deletion markers of expired entries until a compaction reaches them. A scan starts at the
// bound, so it steps over each marker only once.
type dueHead struct {
	mu      sync.Mutex
	bound   int64 // No entry in Pebble expires earlier
	seeking bool  // A scan is looking for the first entry
	added   int64 // The earliest time added since that scan began
}

// lowerTo must be called after an entry has become visible in Pebble.
func (h *dueHead) lowerTo(due int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bound, h.added = min(h.bound, due), min(h.added, due)
}

func (h *dueHead) readBound() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bound
}

// beginSeek returns where a scan that wants the entries from from on must start. If mustEnd is
// true, the scan will find the first entry and must call endSeek.
func (h *dueHead) beginSeek(from int64) (start int64, mustEnd bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	bound := max(h.bound, store.MinExpiry)
	if h.seeking || from > bound {
		return max(from, bound), false
	}
	h.seeking, h.added = true, noDueEntry
	return bound, true
}

// endSeek raises the bound to first, below which the scan found no entry.
func (h *dueHead) endSeek(first int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seeking, h.bound = false, min(first, h.added)
}

// moveRecentEntry is moveEntry for a commit group. It keeps an entry in memory if it is due by the horizon.
// The caller must also call recentDue.writePages.
func (x *dueWriter) moveRecentEntry(batch *writeBatch, entry *pendingEntry, key []byte, horizon int64) {
	old := store.DueEntry{Due: entry.oldDue, Hash: entry.hash, Key: key}
	next := store.DueEntry{Due: entry.due, Hash: entry.hash, Key: key}
	if old.Due == next.Due {
		return
	}
	// An entry that is added or removed in memory needs no change in Pebble. NeverDue makes moveEntry skip it.
	if next.Due != store.NeverDue && next.Due <= horizon && x.recent.tryAddEntry(entry.bucket, next) {
		next.Due = store.NeverDue
	}
	if old.Due != store.NeverDue && x.recent.tryRemoveEntry(entry.bucket, old) {
		old.Due = store.NeverDue
	}
	x.moveEntry(batch, entry.bucket, entry.hash, key, old.Due, next.Due)
}

// moveEntry adds to batch the index changes for a record whose due time changes from old to due.
// After the batch is committed, the caller must call publishAdded.
//
// It uses SingleDelete, which Pebble drops together with the entry as soon as the two meet. If a
// backfill has set the entry a second time, the entry can reappear. The sweeper then removes it as
// stale. A SingleDelete never affects a later Set, so no valid entry is lost.
func (x *dueWriter) moveEntry(batch *writeBatch, b kv.Bucket, hash uint64, key []byte, old, due int64) {
	if old == due {
		return
	}
	if old != store.NeverDue {
		op := batch.SingleDeleteDeferred(dueKeyPrefixLen + len(key))
		appendDueKey(op.Key[:0], b, old, hash, key)
		batch.finishOp(op)
	}
	if due != store.NeverDue {
		op := batch.SetDeferred(dueKeyPrefixLen+len(key), 0)
		appendDueKey(op.Key[:0], b, due, hash, key)
		batch.finishOp(op)
	}
	if due >= store.MinExpiry {
		x.added = append(x.added, dueAddition{b, due})
	}
}

// publishAdded makes the entries of the batch that was just committed visible to scans.
func (x *dueWriter) publishAdded() {
	for _, a := range x.added {
		x.heads[a.bucket].lowerTo(a.due)
	}
	x.added = x.added[:0]
	if cap(x.added) > maxRetainedSortEntries {
		x.added = nil
	}
}

// ScanDue implements store.Engine. If the index is corrupt, ScanDue reads the bucket's records
// instead and resets the index.
func (x *dueIndex) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return func(yield func(store.DueEntry, error) bool) {
		from, to := max(from, store.DueNow), min(to, store.MaxDue)
		last, more := store.DueEntry{Due: from}, true
		visit := func(entry store.DueEntry) bool {
			last.Due, last.Hash = entry.Due, entry.Hash
			more = yield(entry, nil)
			return more
		}
		err := x.health.checkOpen()
		if err == nil {
			err = x.mergeEntries(b, from, to, visit)
		}
		if err == nil || !more {
			return
		}
		if closedErr := x.health.checkOpen(); closedErr != nil {
			yield(store.DueEntry{}, fmt.Errorf("scanning the due index of bucket %d: %w", b, closedErr))
			return
		}
		if err := x.resetCorruptDueIndex(err); err != nil {
			yield(store.DueEntry{}, err)
			return
		}
		// Resume near the last visited entry. Both scans are ordered by due time and then by hash.
		storedEntries := plainEntries(x.scanStored(b, allHashes, false /* withBodies */))
		for entry, err := range store.SortByDue(storedEntries, last.Due, to) {
			wasVisited := err == nil && entry.Due <= last.Due && entry.Hash < last.Hash
			if !wasVisited && !yield(entry, err) {
				return
			}
		}
	}
}

// mergeEntries is iterateDue for the entries in Pebble and in memory.
func (x *dueIndex) mergeEntries(b kv.Bucket, from, to int64, visit func(store.DueEntry) bool) error {
	recent := x.commits.due.recent.copyEntries(b, from, to)
	more := true
	visitRecentBefore := func(end store.DueEntry) bool {
		for ; more && len(recent) > 0 && compareDue(&recent[0].DueEntry, &end) < 0; recent = recent[1:] {
			more = visit(recent[0].DueEntry)
		}
		return more
	}
	visitStored := func(entry store.DueEntry) bool {
		if !visitRecentBefore(entry) {
			return false
		}
		// A backfill also stores the entries that are in memory.
		isAlsoRecent := len(recent) > 0 && compareDue(&recent[0].DueEntry, &entry) == 0
		if !isAlsoRecent {
			more = visit(entry)
		}
		return more
	}
	// A dueHead bounds only expiration times, so the entries with store.DueNow need their own iterator.
	if from == store.DueNow && to >= store.DueNow {
		if err := x.iterateDue(b, store.DueNow, store.DueNow, visitStored); err != nil {
			return err
		}
	}
	if !visitRecentBefore(store.DueEntry{Due: x.commits.due.heads[b].readBound()}) { // This often saves an iterator
		return nil
	}
	err := x.iterateExpiring(b, from, to, visitStored)
	if err == nil {
		visitRecentBefore(store.DueEntry{Due: noDueEntry})
	}
	return err
}

// iterateExpiring is iterateDue for the entries with an expiration time. It maintains the bucket's
// dueHead.
func (x *dueIndex) iterateExpiring(b kv.Bucket, from, to int64, visit func(store.DueEntry) bool) error {
	head := &x.commits.due.heads[b]
	start, seeking := head.beginSeek(from)
	var err error
	if start <= to {
		err = x.iterateDue(b, start, to, func(entry store.DueEntry) bool {
			if seeking {
				seeking = false
				head.endSeek(entry.Due)
			}
			return visit(entry)
		})
	}
	// If the scan is still seeking, it has found no entry. Unless it failed, the bound can then move past its range.
	switch {
	case !seeking:
	case err != nil:
		head.endSeek(start)
	default:
		head.endSeek(max(start, to+1))
	}
	return err
}

// iterateDue calls visit for a bucket's entries with due times from from to to, until it returns
// false.
func (x *dueIndex) iterateDue(b kv.Bucket, from, to int64, visit func(store.DueEntry) bool) (err error) {
	lower, upper := dueRange(b, from, to)
	it, err := x.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.First(); it.Valid(); it.Next() {
		entry, ok := splitDueKey(it.Key())
		if !ok {
			return fmt.Errorf("an entry has invalid key length %d", len(it.Key()))
		}
		if !visit(entry) {
			break
		}
	}
	return nil // Close returns the iterator's error
}
