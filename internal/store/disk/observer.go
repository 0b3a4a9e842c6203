package disk

import (
	"unkai/internal/base/atomicutil"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

var _ store.CommitCounter = (*Engine)(nil)

// opened is the state with which the store has opened.
type opened struct {
	commit uint64
	notes  [][]byte
}

// Opened implements store.CommitCounter.
func (e *Engine) Opened() (commit uint64, notes [][]byte) { return e.opened.commit, e.opened.notes }

// ObserveCommits implements store.CommitCounter.
func (e *Engine) ObserveCommits(o store.CommitObserver) {
	t := &e.commits.position
	t.observer.Store(&o)
	o.OnSynced(t.synced.Load())
}

// addNotes adds the observer's changed notes to a batch ([store.CommitObserver] defines notes and pages).
//
// Notes can change as fast as the loop takes them, so the loop is bounded. NextNote returns them in the order of their
// changes, so as many calls as there are pages reach every note that changed before the batch.
func (t *positionTracker) addNotes(b *writeBatch) {
	o := t.observer.Load()
	if o == nil {
		return
	}
	for range len(layout.NoteKeys) {
		page, note, ok := (*o).NextNote(t.buf[:0])
		if !ok {
			return
		}
		key := layout.NoteKeys[page]
		t.buf = layout.AppendChecksum(key, note)
		b.set(key, t.buf)
	}
}

func (t *positionTracker) publishSynced(commit uint64) {
	atomicutil.StoreMax(&t.synced, commit)
	if o := t.observer.Load(); o != nil {
		(*o).OnSynced(commit)
	}
}
