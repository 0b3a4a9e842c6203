package store

import (
	"errors"
	"sync/atomic"

	"unkai"
)

// WriteEach implements Engine.WriteNew with single writes, for an engine that has no faster way to store
// many new keys. Each write expects that its key has no record, so the engine skips the existing keys.
func WriteEach(e Engine, b unkai.Bucket, entries []Entry, skipped []int, w *Write) []int {
	group := &writeGroup{w: w}
	group.pending.Store(1) // Keeps w from completing until all writes have started
	for i := range entries {
		entry := &entries[i]
		member := &groupMember{group: group}
		member.Write = Write{Bucket: b, Hash: entry.Hash, Key: entry.Key, Record: entry.Record, Callback: member}
		group.pending.Add(1)
		e.Write(&member.Write)
		if member.completed.Load() && member.Err != nil {
			skipped = append(skipped, i)
		}
	}
	group.release()
	return skipped
}

// multiWrite completes w when all of its members have completed.
type writeGroup struct {
	w       *Write
	pending atomic.Int64          // Members that have not completed, plus one until WriteEach returns
	failure atomic.Pointer[error] // Only ErrFailed; WriteEach reports other errors as skipped entries
}

// release counts one completion. The last one runs the callback.
func (g *writeGroup) release() {
	if g.pending.Add(-1) > 0 {
		return
	}
	g.w.Next, g.w.Err = nil, nil
	if err := g.failure.Load(); err != nil {
		g.w.Err = *err
	}
	g.w.Callback.WriteDone(g.w)
}

// groupMember is the write of one entry.
type groupMember struct {
	Write
	group     *writeGroup
	completed atomic.Bool
}

func (s *groupMember) WriteDone(w *Write) {
	if errors.Is(w.Err, ErrFailed) {
		s.group.failure.Store(&w.Err)
	}
	s.completed.Store(true)
	s.group.release()
}
