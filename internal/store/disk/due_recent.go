package disk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

const (
	// recentHorizon covers most locks, and rate limiters with a window of a minute.
	// An entry that is due later gets its own Pebble key.
	recentHorizon = 2 * time.Minute
	// recentEntryOverhead is the memory of an entry without its key, in bytes.
	recentEntryOverhead = 64
	// recentShare divides a memtable's size to give the memory limit of the entries. Beyond the limit, each new
	// entry gets its own Pebble key.
	recentShare = 4
)

// recentDue keeps those entries of the due index (see due.go) in memory that are due soon. In Pebble,
// they would take four of the seven memtable inserts of a short-lived key. A commit group persists the
// entries that it adds here in one Pebble value, a page, which only Open reads. The page is deleted after the
// last of its entries.
type recentDue struct {
	buckets []recentBucket

	// Only the committer uses these fields.
	freeBytes int      // Memory left for entries; it may be negative
	lastPage  uint64   // The highest page ID so far
	page      *duePage // The page of the batch being built, or nil
	encoded   []byte   // Its value
	deadPages []uint64 // Pages without entries, which the next batch deletes
}

type recentBucket struct {
	mu      sync.Mutex
	entries []recentEntry // In index order
}

type recentEntry struct {
	store.DueEntry
	page *duePage
}

type duePage struct {
	id    uint64
	live  int // Entries in memory, plus one while the page is being built or loaded
	bytes int // Includes the removed entries, so that the limit also bounds the work of Open
}

// duePageKey returns the Pebble key of a page. It has the form of an entry with bucket 0 and due time 0 (NeverDue), so
// it sorts before all entries. Its value is a sequence of 2 bytes of bucket, 8 of due time, 8 of hash, 1 of key length,
// and the key.
func duePageKey(id uint64) []byte {
	return appendDueKey(make([]byte, 0, dueKeyPrefixLen), 0, store.NeverDue, id, nil)
}

func compareDue(a, b *store.DueEntry) int {
	if a.Due != b.Due {
		return cmp.Compare(a.Due, b.Due)
	}
	if a.Hash != b.Hash {
		return cmp.Compare(a.Hash, b.Hash)
	}
	return bytes.Compare(a.Key, b.Key)
}

func (r *recentBucket) findEntry(entry store.DueEntry) (int, bool) {
	// A new item usually expires after all others. The search would cost several cache misses.
	if n := len(r.entries); n == 0 || r.entries[n-1].Due < entry.Due {
		return n, false
	}
	return sort.Find(len(r.entries), func(i int) int { return compareDue(&entry, &r.entries[i].DueEntry) })
}

// tryAddEntry adds an entry to the current page, unless the memory is used up.
func (r *recentDue) tryAddEntry(b kv.Bucket, entry store.DueEntry) bool {
	if r.freeBytes <= 0 {
		return false
	}
	if r.page == nil {
		r.lastPage++
		r.page = &duePage{id: r.lastPage, live: 1} // Until writePages
	}
	r.encoded = wire.AppendU16(r.encoded, uint16(b))
	r.encoded = wire.AppendU64(r.encoded, uint64(entry.Due))
	r.encoded = wire.AppendU64(r.encoded, entry.Hash)
	r.encoded = wire.AppendKey(r.encoded, entry.Key)
	r.chargeEntry(r.page, entry)
	r.insertEntry(r.page, b, entry)
	return true
}

// chargeEntry counts an entry's memory against the limit until its page is released.
func (r *recentDue) chargeEntry(page *duePage, entry store.DueEntry) {
	size := recentEntryOverhead + len(entry.Key)
	page.bytes += size
	r.freeBytes -= size
}

func (r *recentDue) insertEntry(page *duePage, b kv.Bucket, entry store.DueEntry) {
	bucket := &r.buckets[b]
	bucket.mu.Lock()
	defer bucket.mu.Unlock()
	if i, found := bucket.findEntry(entry); !found {
		entry.Key = bytes.Clone(entry.Key)
		bucket.entries = slices.Insert(bucket.entries, i, recentEntry{entry, page})
		page.live++
	}
}

// tryRemoveEntry removes an entry, and reports whether it was in memory.
func (r *recentDue) tryRemoveEntry(b kv.Bucket, entry store.DueEntry) bool {
	bucket := &r.buckets[b]
	bucket.mu.Lock()
	defer bucket.mu.Unlock()
	i, found := bucket.findEntry(entry)
	if !found {
		return false
	}
	r.releasePage(bucket.entries[i].page)
	bucket.entries = slices.Delete(bucket.entries, i, i+1)
	if len(bucket.entries) == 0 {
		bucket.entries = nil
	}
	return true
}

func (r *recentDue) clearBucket(b kv.Bucket) {
	bucket := &r.buckets[b]
	bucket.mu.Lock()
	defer bucket.mu.Unlock()
	for _, entry := range bucket.entries {
		r.releasePage(entry.page)
	}
	bucket.entries = nil
}

// releasePage drops one reference to a page. The last one schedules the page's deletion.
func (r *recentDue) releasePage(page *duePage) {
	page.live--
	if page.live == 0 {
		r.freeBytes += page.bytes
		r.deadPages = append(r.deadPages, page.id)
	}
}

// writePages adds the current page and the deletion of the dead ones to a batch.
func (r *recentDue) writePages(batch *writeBatch) {
	if r.page != nil {
		batch.set(duePageKey(r.page.id), r.encoded)
		r.releasePage(r.page)
		r.page = nil
		r.encoded = r.encoded[:0]
	}
	for _, id := range r.deadPages {
		batch.keepError(batch.SingleDelete(duePageKey(id), nil))
	}
	r.deadPages = r.deadPages[:0]
}

// copyEntries returns a bucket's entries with due times from from to to.
func (r *recentDue) copyEntries(b kv.Bucket, from, to int64) []recentEntry {
	bucket := &r.buckets[b]
	bucket.mu.Lock()
	defer bucket.mu.Unlock()
	first, _ := bucket.findEntry(store.DueEntry{Due: from})
	end, _ := bucket.findEntry(store.DueEntry{Due: max(from, to+1)})
	return slices.Clone(bucket.entries[first:end])
}

// loadPages restores the entries in memory. It must run in Open.
func (x *dueIndex) loadPages() (err error) {
	it, err := x.db.NewIter(&pebble.IterOptions{LowerBound: duePageKey(0), UpperBound: duePageKey(math.MaxUint64)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.First(); it.Valid(); it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if err := x.loadPage(binary.BigEndian.Uint64(it.Key()[len(it.Key())-8:]), value); err != nil {
			return err
		}
	}
	return nil // Close returns the iterator's error
}

// loadPage restores those entries of a page that still match their records.
func (x *dueIndex) loadPage(id uint64, value []byte) error {
	r := &x.commits.due.recent
	r.lastPage = id
	page := &duePage{id: id, live: 1}
	defer r.releasePage(page)
	for in := wire.NewReader(value); in.Len() > 0; {
		b := kv.Bucket(in.U16())
		entry := store.DueEntry{Due: int64(in.U64()), Hash: in.U64(), Key: in.Key()}
		if in.Failed() || int(b) >= len(r.buckets) {
			return fmt.Errorf("page %d is malformed", id)
		}
		r.chargeEntry(page, entry)
		if !x.isOrphan(b, entry) && !x.hasOwnKey(b, entry) {
			r.insertEntry(page, b, entry)
		}
	}
	return nil
}

// hasOwnKey reports whether Pebble stores an entry. A page keeps its removed entries, and an equal one may
// have been added while the memory was used up. After an error, a second copy is safe.
func (x *dueIndex) hasOwnKey(b kv.Bucket, entry store.DueEntry) bool {
	_, found, err := readKey(x.db.DB, appendDueKey(nil, b, entry.Due, entry.Hash, entry.Key), 0)
	return found && err == nil
}
