package storetest

import (
	"errors"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// WriteEach implements store.Engine.WriteNew with single writes, for a test double that intercepts
// Write. Each write expects that its key has no record, so the engine skips the existing keys.
func WriteEach(e store.Engine, b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	multi := &multiWrite{w: w}
	multi.pending.Store(1) // Keeps w from completing until all writes have started
	for i := range entries {
		entry := &entries[i]
		write := &entryWrite{multi: multi}
		write.Write = store.Write{Bucket: b, Hash: entry.Hash, Key: entry.Key, Record: entry.Record, Callback: write}
		multi.pending.Add(1)
		e.Write(&write.Write)
		if write.completed.Load() && write.Err != nil {
			skipped = append(skipped, i)
		}
	}
	multi.release()
	return skipped
}

// multiWrite completes w when all of its entry writes have completed.
type multiWrite struct {
	w       *store.Write
	pending atomic.Int64          // Entry writes that have not completed, plus one until WriteEach returns
	failure atomic.Pointer[error] // Only store.ErrFailed; WriteEach reports other errors as skipped entries
}

// release counts one completion. The last one runs the callback.
func (m *multiWrite) release() {
	if m.pending.Add(-1) > 0 {
		return
	}
	m.w.Next, m.w.Err = nil, nil
	if err := m.failure.Load(); err != nil {
		m.w.Err = *err
	}
	m.w.Callback.WriteDone(m.w)
}

// entryWrite is the write of one entry.
type entryWrite struct {
	store.Write
	multi     *multiWrite
	completed atomic.Bool
}

func (s *entryWrite) WriteDone(w *store.Write) {
	if errors.Is(w.Err, store.ErrFailed) {
		s.multi.failure.Store(&w.Err)
	}
	s.completed.Store(true)
	s.multi.release()
}
