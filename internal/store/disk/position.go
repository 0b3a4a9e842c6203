package disk

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
)

// positionTracker numbers the commits, and records the last one in the synced file. Only the
// committer uses it while the store is open.
//
// The next start compares the store with that file, to detect lost writes. The file holds the last acknowledged
// position (state.Acked) and the last one that is known to be fsynced (state.Durable). It is never ahead of the store.
// A failed write leaves an earlier position or a torn file, so it weakens the detection but does not stop the store.
type positionTracker struct {
	location layout.SyncedFile
	policy   SyncPolicy
	log      *slog.Logger
	ballast  *pebblefs.Ballast

	acked    atomic.Uint64 // The last commit, for other goroutines
	synced   atomic.Uint64 // The last fsynced commit
	observer atomic.Pointer[store.CommitObserver]

	state     layout.SyncedState
	isStarted bool     // syncState has run; until then, the file keeps the previous run's state
	isFailing bool     // The last write failed and was logged
	file      vfs.File // Nil until it could be opened
	buf       []byte
}

// stampBatch adds the next commit number to a batch.
func (t *positionTracker) stampBatch(b *writeBatch) {
	if t.state.StoreID == 0 {
		t.state.StoreID = rand.Uint64() | 1 // Never 0
	}
	t.addNotes(b)
	t.buf = layout.EncodeNumbers(t.buf, layout.PositionKey, t.state.StoreID, t.state.Acked.Commit+1)
	b.set(layout.PositionKey, t.buf)
}

// recordCommit must be called after a stamped batch is committed and before it is acknowledged.
func (t *positionTracker) recordCommit() {
	t.state.Acked.Commit++
	t.acked.Store(t.state.Acked.Commit)
	if t.policy == SyncAlways {
		t.publishSynced(t.state.Acked.Commit)
	}
	t.recordState()
}

// recordGeneration must be called after a generation is committed.
func (t *positionTracker) recordGeneration(n uint64) {
	if n != t.state.Acked.Generation {
		t.state.Acked.Generation = n
		t.recordState()
	}
}

func (t *positionTracker) recordState() {
	if t.policy == SyncAlways {
		t.state.Durable = t.state.Acked
	}
	if t.isStarted {
		t.reportError(t.writeState())
	}
}

// syncState records durably that all commits are on disk. The first call starts the recording.
// The store calls it when it opens, and when it closes without an error.
func (t *positionTracker) syncState() {
	if t.location.Name == "" {
		return
	}
	t.isStarted = true
	t.state.Durable = t.state.Acked
	err := t.writeState()
	if pebblefs.IsDiskFull(err) && t.ballast.ReleaseFile(0) { // 0 allows the release of the last ballast file
		err = t.writeState()
	}
	if err == nil {
		err = errors.Join(t.file.SyncData(), t.location.Dir.Sync())
	}
	t.reportError(err)
}

// writeState overwrites the file in place, which needs no free space on most file systems. It uses no
// memory mapping, because a page fault on a hung disk blocks the garbage collector and the whole process.
func (t *positionTracker) writeState() error {
	if t.file == nil {
		dir := t.location.Dir
		f, err := dir.FS.OpenReadWrite(dir.Join(t.location.Name), vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		t.file = f
	}
	t.buf = t.state.Encode(t.buf)
	t.buf = append(t.buf, t.buf...) // The file holds two copies, in case a write is torn
	_, err := t.file.WriteAt(t.buf, 0)
	return err
}

func (t *positionTracker) reportError(err error) {
	if err != nil && !t.isFailing {
		t.log.Warn("failed to record the store's position; the next start may not detect lost writes", "err", err,
			"hint", diskHint)
	}
	t.isFailing = err != nil
}

func (t *positionTracker) close() error {
	if t.file == nil {
		return nil
	}
	return t.file.Close()
}
