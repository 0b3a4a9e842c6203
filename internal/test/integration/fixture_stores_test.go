package integration_test

import (
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// fullDisk rejects new values once it is full, as the disk store does.
type fullDisk struct {
	store.Engine
	full atomic.Bool
}

func (e *fullDisk) Stats() store.Stats {
	s := e.Engine.Stats()
	s.Full = e.full.Load()
	return s
}

func (e *fullDisk) Write(w *store.Write) {
	if e.full.Load() && w.Record.Kind() != store.KindTombstone {
		w.Err = store.ErrFull
		w.Callback.WriteDone(w)
		return
	}
	e.Engine.Write(w)
}

func (e *fullDisk) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(e, b, entries, skipped, w)
}
