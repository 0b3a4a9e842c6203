package replica

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/merkle"
)

// An incremental backup reads only the keys that have changed since its last run. Each bucket therefore keeps a
// journal in memory, with one log of changed keys per backup. A log is only an optimization. If it is dropped, the
// backup scans the bucket instead.

// BackupID identifies a run of an incremental backup.
type BackupID struct {
	ID      uint64 // 0 means that changes are not tracked
	PrevRun uint32 // The run that last read the bucket
	Run     uint32 // The current run
}

const (
	// maxBackups limits the logs of a journal. A further backup displaces the one that ran least recently.
	// Each log takes memory for every changed key.
	maxBackups = 4
	// maxJournalBytes is the approximate memory limit for all journals of a node.
	// It holds about half a million short keys. A backup that loses its log scans the bucket.
	maxJournalBytes = 64 << 20
	// changeOverhead is the memory that a change uses in addition to its key, in bytes.
	changeOverhead = 112
	// maxRuns limits the empty or interrupted runs whose changes are retained.
	// Each can add a changeSet. At the limit, the next run scans the bucket.
	maxRuns = 16
	// Tracking stops after minChangedLimit + records/maxChangedDivisor keys have changed. A full
	// scan is not much more expensive at that point.
	maxChangedDivisor = 8
	minChangedLimit   = 64
)

// ChangedKey describes how a key changed between two calls of StartBackup.
// The digests are sums over the records, so the earlier digest of a hash range plus its deltas is the later one. A
// record that no longer has LastVersion has changed again (query/listing/changes.go).
type ChangedKey struct {
	Key         string
	Hash        uint64
	Delta       uint64       // Change in the bucket's digest
	LastVersion unkai.Ballot // Latest RecordVersion, or 0. May be wrong if a purge raced with a write
}

// journal tracks a bucket's changed keys for incremental backups. It is guarded by tree.mu.
type journal struct {
	backups    []*backupLog // Least recently run first
	totalBytes *atomic.Int64
}

// backupLog holds the changes that one backup lacks.
type backupLog struct {
	id      uint64 // This field and the next two are those of the last BackupID
	prevRun uint32
	run     uint32
	closed  []*changeSet // Changes between prevRun and run; immutable
	open    *changeSet   // Changes after run
}

// changeSet holds the keys that changed between two calls of StartBackup.
type changeSet struct {
	byKey map[string]*ChangedKey
	size  int64 // Its part of journal.totalBytes
}

// recordChange adds a change to every backup's log, and drops the logs that exceed a limit. records
// is the bucket's record count. It reports whether any log remains.
func (j *journal) recordChange(hash uint64, key []byte, old, next unkai.Ballot, records int64) bool {
	delta := merkle.Delta(hash, old, next)
	for _, c := range j.backups {
		change := c.open.byKey[string(key)]
		if change == nil {
			change = &ChangedKey{Key: string(key), Hash: hash}
			c.open.byKey[change.Key] = change
			size := int64(len(key) + changeOverhead)
			c.open.size += size
			j.totalBytes.Add(size)
		}
		change.Delta += delta
		change.LastVersion = next
	}
	j.backups = slices.DeleteFunc(j.backups, func(c *backupLog) bool {
		if int64(len(c.open.byKey)) <= minChangedLimit+records/maxChangedDivisor {
			return false
		}
		j.releaseBytes(c)
		return true
	})
	if j.totalBytes.Load() > maxJournalBytes && len(j.backups) > 0 {
		j.removeBackup(0)
	}
	return len(j.backups) > 0
}

func (j *journal) removeBackup(i int) {
	j.releaseBytes(j.backups[i])
	j.backups = slices.Delete(j.backups, i, i+1)
}

func (j *journal) releaseBytes(log *backupLog) {
	j.totalBytes.Add(-log.open.size)
	for _, set := range log.closed {
		j.totalBytes.Add(-set.size)
	}
}

// startRun starts a backup run and reports whether the journal has all changes since c.PrevRun.
func (j *journal) startRun(c BackupID) (complete bool) {
	next := &backupLog{id: c.ID, prevRun: c.PrevRun, run: c.Run, open: &changeSet{byKey: map[string]*ChangedKey{}}}
	if i := slices.IndexFunc(j.backups, func(o *backupLog) bool { return o.id == c.ID }); i >= 0 {
		prev := j.backups[i]
		switch {
		case c.PrevRun == prev.run:
			next.closed = []*changeSet{prev.open}
		case c.PrevRun == prev.prevRun && len(prev.closed) > 0 && len(prev.closed) < maxRuns: // The last run saved nothing or was interrupted
			next.closed = prev.closed
			if len(prev.open.byKey) > 0 {
				next.closed = append(slices.Clip(prev.closed), prev.open)
			}
		}
		for _, set := range next.closed {
			j.totalBytes.Add(set.size)
		}
		j.removeBackup(i)
	} else if len(j.backups) == maxBackups {
		j.removeBackup(0)
	}
	j.backups = append(j.backups, next)
	return next.closed != nil
}

// dropJournal discards the bucket's journal. The caller must hold t.mu.
func (t *tree) dropJournal() {
	if t.journal == nil {
		return
	}
	for len(t.journal.backups) > 0 {
		t.journal.removeBackup(0)
	}
	t.journal = nil
}

// StartBackup returns the digests of at most 2^level hash ranges of a bucket, or nil if they are
// unknown, and starts tracking changes for backup c. complete reports whether ChangedKeys can
// return all changes since c.PrevRun.
func (ts *Trees) StartBackup(b unkai.Bucket, level int, c BackupID) (digests []uint64, complete bool) {
	t := &ts.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.built || t.skippedCorrupt {
		return nil, false
	}
	level = min(level, ts.usefulDepth(t))
	digests = make([]uint64, 1<<level)
	for n := range digests {
		digests[n] = t.digests.Digest(level, uint32(n))
	}
	if c.ID == 0 {
		return digests, false
	}
	if t.journal == nil {
		t.journal = &journal{totalBytes: &ts.journalBytes}
	}
	// This flag makes updates of the Merkle tree call journal.recordChange; see tree.trackChange.
	t.tracking = true
	return digests, t.journal.startRun(c)
}

// ChangedKeys returns the keys that changed between c.PrevRun and c.Run, sorted by hash and key. It
// includes keys that changed back, because the backup may hold the intermediate state. complete is
// false if the changes are no longer tracked.
func (ts *Trees) ChangedKeys(b unkai.Bucket, c BackupID) (all []ChangedKey, complete bool) {
	t := &ts.buckets[b]
	t.mu.Lock()
	var closed []*changeSet
	if t.journal != nil {
		for _, o := range t.journal.backups {
			if o.id == c.ID && o.prevRun == c.PrevRun && o.run == c.Run {
				closed = o.closed
			}
		}
	}
	t.mu.Unlock()
	for _, set := range closed {
		for _, change := range set.byKey {
			all = append(all, *change)
		}
	}
	// A stable sort keeps each key's changes in chronological order.
	slices.SortStableFunc(all, func(a, b ChangedKey) int { return cmp.Or(cmp.Compare(a.Hash, b.Hash), strings.Compare(a.Key, b.Key)) })
	out := all[:0]
	for _, change := range all {
		if n := len(out); n > 0 && out[n-1].Key == change.Key {
			change.Delta += out[n-1].Delta
			out = out[:n-1]
		}
		out = append(out, change)
	}
	return out, closed != nil
}
