package disk

import (
	"bytes"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// sortedRun holds new records of one bucket, in Pebble key order, that are applied but not yet
// durable. A later write to one of its keys goes to a shard's writeBuffer, which readers check
// first.
//
// A sorted run is queued before its shards are unlocked. A later write to one of its keys is therefore in
// the same commit group or a later one. Within a commit group, sorted runs are written first.
//
// Engine.WriteNew creates sorted runs for a bucket migration (bulk.go).
type sortedRun struct {
	bucket     kv.Bucket
	entries    []sortedRunEntry
	data       []byte  // Key and stored record of each entry
	terms      termSet // The records' secondary index entries
	counts     store.Counts
	weight     int64 // Contribution to memoryTier.pendingBytes
	grows      bool  // Contains records other than tombstones
	completion *sortedRunCompletion
}

type sortedRunEntry struct {
	hash             uint64
	due              int64  // store.DueTime
	key, record, end uint32 // offsets in data
	index            uint8  // Position in sortedRunBuilder.entries
}

// sortedRunEntrySize is the memory of a sortedRunEntry, in bytes.
const sortedRunEntrySize = 32

func (r *sortedRun) keyOf(x *sortedRunEntry) []byte    { return r.data[x.key:x.record] }
func (r *sortedRun) recordOf(x *sortedRunEntry) []byte { return r.data[x.record:x.end] }

// findRecord returns a key's encoded record, or nil.
func (r *sortedRun) findRecord(hash uint64, key []byte) []byte {
	i := sort.Search(len(r.entries), func(i int) bool { return r.entries[i].hash >= hash })
	for ; i < len(r.entries) && r.entries[i].hash == hash; i++ {
		if x := &r.entries[i]; bytes.Equal(r.keyOf(x), key) {
			return r.recordOf(x)
		}
	}
	return nil
}

// sortedRunCompletion completes a WriteNew call when all of its sorted runs have completed.
type sortedRunCompletion struct {
	pending atomic.Int64 // Sorted runs that are not complete, plus one until WriteNew returns
	err     atomic.Pointer[error]
	w       *store.Write
}

// finishSortedRun counts one completed sorted run. The last one runs the callback.
func (d *sortedRunCompletion) finishSortedRun(err error) {
	if err != nil {
		d.err.Store(&err)
	}
	if d.pending.Add(-1) > 0 {
		return
	}
	d.w.Next, d.w.Err = nil, nil
	if err := d.err.Load(); err != nil {
		d.w.Err = *err
	}
	d.w.Callback.WriteDone(d.w)
}

// sortedRunSet holds the sorted runs that are not yet durable.
type sortedRunSet struct {
	byBucket []atomic.Pointer[[]*sortedRun] // Copy-on-write; readers hold a shard's lock

	mu       sync.Mutex // Acquired after the shards' locks
	queued   []*sortedRun
	inFlight []*sortedRun // Part of the commit group being committed
}

// findRecord returns a key's encoded record from any sorted run, or nil. The caller holds the lock of the
// key's shard.
func (r *sortedRunSet) findRecord(b kv.Bucket, hash uint64, key []byte) []byte {
	all := r.byBucket[b].Load()
	if all == nil {
		return nil
	}
	for _, run := range *all {
		if rec := run.findRecord(hash, key); rec != nil {
			return rec
		}
	}
	return nil
}

// addSortedRun makes a sorted run visible and queues it. The caller holds the locks of its shards.
func (r *sortedRunSet) addSortedRun(run *sortedRun) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []*sortedRun
	if old := r.byBucket[run.bucket].Load(); old != nil {
		all = *old
	}
	all = append(slices.Clip(all), run)
	r.byBucket[run.bucket].Store(&all)
	r.queued = append(r.queued, run)
}

func (r *sortedRunSet) hasQueued() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.queued) > 0
}

// startCommit moves the queued sorted runs to inFlight and returns them.
func (r *sortedRunSet) startCommit() []*sortedRun {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight, r.queued = r.queued, nil
	return r.inFlight
}

// unpublishInFlight hides the in-flight sorted runs from readers, once Pebble has their records.
func (r *sortedRunSet) unpublishInFlight() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, run := range r.inFlight {
		isThisRun := func(o *sortedRun) bool { return o == run }
		all := slices.DeleteFunc(slices.Clone(*r.byBucket[run.bucket].Load()), isThisRun)
		if len(all) == 0 {
			r.byBucket[run.bucket].Store(nil)
		} else {
			r.byBucket[run.bucket].Store(&all)
		}
	}
}

// takeInFlight removes and returns the in-flight sorted runs, unless takeAll has already taken them.
func (r *sortedRunSet) takeInFlight() []*sortedRun {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := r.inFlight
	r.inFlight = nil
	return out
}

// takeAll removes and returns all sorted runs, so that the committer does not complete them too.
func (r *sortedRunSet) takeAll() []*sortedRun {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := slices.Concat(r.inFlight, r.queued)
	r.inFlight, r.queued = nil, nil
	return out
}

// appendTo adds the sorted run's records, due index entries and secondary index entries to a batch.
func (r *sortedRun) appendTo(b *writeBatch, due *dueWriter) {
	for i := range r.entries {
		x := &r.entries[i]
		change := bodyUnchanged
		if store.IsSplit(r.recordOf(x)) {
			change = bodyWritten
		}
		location := store.Location{Bucket: r.bucket, Hash: x.hash, Key: r.keyOf(x)}
		putStored(b, location, r.recordOf(x), change)
	}
	for i := range r.entries {
		x := &r.entries[i]
		due.moveEntry(b, r.bucket, x.hash, r.keyOf(x), store.NeverDue, x.due)
	}
	appendTerms(b, r.terms.entries)
}
