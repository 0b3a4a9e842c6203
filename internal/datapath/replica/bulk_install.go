package replica

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// maxBulkRecords limits the records that are installed while all their key locks are held.
// Client writes that share those locks wait until the records are installed.
const maxBulkRecords = 256

// BulkInstall tracks an InstallAll in progress.
//
// A bucket migration sends many records to a replica that has almost none of their keys. One call of the engine
// writes those, and the few other records take the ordinary path (Local.Install).
//
// The bucket's [purge.Bounds] keep a copy from resurrecting a key whose tombstone was purged.
type BulkInstall struct {
	r           *Local
	bucket      kv.Bucket
	epoch       kv.Epoch
	scratch     Call           // The argument for decideInstall
	installed   int            // Records written in bulk
	singleCalls []*Call        // One for each record that needs an ordinary Install
	skipped     []int          // Indexes of the current chunk's entries that Engine.WriteNew did not write
	pending     sync.WaitGroup // Writes that are not durable yet
	mu          sync.Mutex     // Guards err
	err         error
}

// InstallAll is like Install for many records of one bucket in the given epoch. It is cheaper if
// the replica has no record for most of the keys. It sorts entries by hash and key, and does not
// wait for the fsync. Keys and values must remain valid until Wait returns.
// InstallAll also overwrites elements of entries.
func (r *Local) InstallAll(b kv.Bucket, epoch kv.Epoch, entries []store.Entry) *BulkInstall {
	a := &BulkInstall{r: r, bucket: b, epoch: epoch}
	if !slices.IsSortedFunc(entries, compareEntries) { // The source uses a different storage engine
		slices.SortFunc(entries, compareEntries)
	}
	for len(entries) > 0 {
		n := min(len(entries), maxBulkRecords)
		a.installChunk(entries[:n])
		entries = entries[n:]
	}
	return a
}

func compareEntries(a, b store.Entry) int {
	return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
}

// Wait blocks until all installed records are durable. It returns the number of records installed
// in bulk and the completed calls for the rest. An error means that the store may have lost the
// records installed in bulk.
func (a *BulkInstall) Wait() (installed int, singleCalls []*Call, err error) {
	a.pending.Wait()
	if a.installed > 0 { // A sweep that ran before the commit has missed the new index entries
		a.r.Sweeps.RequestLookup(a.bucket)
	}
	if a.err != nil {
		return 0, a.singleCalls, fmt.Errorf("install: %w", a.err)
	}
	return a.installed, a.singleCalls, nil
}

// WriteDone implements store.WriteCallback.
func (a *BulkInstall) WriteDone(w *store.Write) {
	if w.Err != nil {
		a.mu.Lock()
		a.err = errors.Join(a.err, w.Err)
		a.mu.Unlock()
	}
	a.pending.Done()
}

// OnCallDone implements DoneHandler.
func (a *BulkInstall) OnCallDone(*Call) { a.pending.Done() }

// installChunk writes the records of new keys in bulk, and then installs the rest individually.
func (a *BulkInstall) installChunk(entries []store.Entry) {
	from := len(a.singleCalls)
	a.writeNewRecords(entries)
	for _, c := range a.singleCalls[from:] {
		a.pending.Add(1)
		if a.r.Install(c) { // The call has completed, so OnCallDone does not run
			a.pending.Done()
		}
	}
}

// queueSingle leaves an entry to an ordinary Install, which runs after the chunk's locks are released.
func (a *BulkInstall) queueSingle(t *store.Entry) {
	c := &Call{
		Epoch: a.epoch, Bucket: a.bucket, Hash: t.Hash, Key: t.Key,
		Ballot: t.Record.Ballot, Item: t.Record.Item, RecordEpoch: t.Record.Epoch, Done: a,
	}
	if len(t.Record.CausalMeta) > 0 {
		// CausalArgs.Watermark stays zero, so the merge is rejected if this replica has a watermark. A migration
		// sends the watermark after the records.
		c.Causal = &CausalArgs{Record: t.Record, Reason: causal.MergeRepair}
	}
	a.singleCalls = append(a.singleCalls, c)
}

// writeNewRecords writes the entries whose keys have no record in one call of the engine, and queues the others.
func (a *BulkInstall) writeNewRecords(entries []store.Entry) {
	r, b := a.r, a.bucket
	unlock := r.lockAll(entries)
	defer unlock()
	t := &r.Trees.buckets[b]
	// tryBeginBulk fails while a purge runs in the bucket.
	if !r.admitCall(r.topology(), &Call{Bucket: b, Epoch: a.epoch}) || !t.tryBeginBulk() {
		for i := range entries {
			a.queueSingle(&entries[i])
		}
		return
	}
	minBallot := r.engine.MinBallot(b) // Purges, which would raise it, are blocked now
	batch := entries[:0]
	for i := range entries {
		if a.prepareEntry(&entries[i], minBallot) {
			batch = append(batch, entries[i])
		}
	}
	a.pending.Add(1)
	a.skipped = r.engine.WriteNew(b, batch, a.skipped[:0], &store.Write{Callback: a})
	r.Trees.syncUsage()
	t.endBulk(batch, a.skipped)
	a.finishEntries(batch)
}

// noRecord is the result of reading a key that has no record.
var noRecord store.ReadResult

// prepareEntry sets t.Record to the record to write if the key is new. If the entry cannot be
// written in bulk, prepareEntry queues it and returns false.
func (a *BulkInstall) prepareEntry(t *store.Entry, minBallot kv.Ballot) bool {
	if len(t.Record.CausalMeta) > 0 {
		if a.r.engine.Watermark(a.bucket) == (kv.Watermark{}) {
			return true // Without a watermark, the record is valid as it is
		}
		a.queueSingle(t)
		return false
	}
	a.scratch.Ballot, a.scratch.RecordEpoch, a.scratch.Item = t.Record.Ballot, t.Record.Epoch, t.Record.Item
	rec, status := a.r.decideInstall(&a.scratch, &noRecord, minBallot)
	if status != Pending { // Pending means that rec must be written
		a.queueSingle(t)
		return false
	}
	t.Record = rec
	return true
}

// finishEntries accounts for the written entries and queues the skipped ones. The caller must hold
// the key locks.
func (a *BulkInstall) finishEntries(entries []store.Entry) {
	skipped := a.skipped
	for i := range entries {
		t := &entries[i]
		if len(skipped) > 0 && skipped[0] == i {
			skipped = skipped[1:]
			a.queueSingle(t)
			continue
		}
		a.installed++
		a.r.Corrupt.clearKey(a.bucket, t.Key)
		a.r.Sweeps.AddRecord(a.bucket, t.Key, &t.Record)
	}
}

// lockAll acquires the key locks of entries in ascending order, which prevents deadlock.
func (r *Local) lockAll(entries []store.Entry) (unlock func()) {
	var isNeeded [NumKeyLocks]bool
	for i := range entries {
		isNeeded[entries[i].Hash%NumKeyLocks] = true
	}
	locked := make([]*keyLock, 0, len(entries))
	for i := range isNeeded {
		if isNeeded[i] {
			r.locks[i].Lock()
			locked = append(locked, &r.locks[i])
		}
	}
	return func() {
		for _, l := range locked {
			l.Unlock()
		}
	}
}
