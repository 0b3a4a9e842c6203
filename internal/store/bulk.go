package store

import (
	"errors"
	"sync/atomic"

	"unkai"
)

// BulkWriter is an Engine that writes many new records more cheaply together than one at a time.
type BulkWriter interface {
	// WriteNew writes those entries whose keys have no record yet. The entries belong to one bucket
	// and are sorted by hash and key. WriteNew appends to skipped, in order, the indexes of the
	// entries that it did not write for any reason; Engine.Write reports the reason.
	//
	// It copies keys and records, and returns without waiting for the disk. It calls w.Callback
	// once the written records are durable. Only w.Callback and w.Err are used. The only error is
	// ErrFailed, which leaves the writes in doubt.
	WriteNew(b unkai.Bucket, entries []Entry, skipped []int, w *Write) []int
}

// WriteNew implements BulkWriter.WriteNew for any engine. It falls back to single writes.
func WriteNew(e Engine, b unkai.Bucket, entries []Entry, skipped []int, w *Write) []int {
	if bulk, ok := e.(BulkWriter); ok {
		return bulk.WriteNew(b, entries, skipped, w)
	}
	group := &writeGroup{w: w}
	group.pending.Store(1)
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

// writeGroup completes w when all of its members have completed.
type writeGroup struct {
	w       *Write
	pending atomic.Int64
	failure atomic.Pointer[error]
}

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
