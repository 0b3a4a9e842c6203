package disk

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// relieve brings what was removed to the tables, where compactions drop it
// together with what it removes. With growth refused nothing else would fill
// the memtable, and the disk would stay full. One at a time: each makes a log, which
// takes room itself until it is done.
func (e *Engine) relieve() {
	if e.space.short.Load() > 0 {
		e.requestPass()
	}
	if e.relief != nil {
		select {
		case <-e.relief:
		default:
			e.space.removed.Store(true) // later
			return
		}
	}
	if e.db.Metrics().MemTable.Count > 2 { // it would wait until others are flushed
		e.space.removed.Store(true)
		return
	}
	var err error
	if e.relief, err = e.db.AsyncFlush(); err != nil && !e.broken.Load() {
		e.log.Warn("failed to flush deletes to free space; retrying", "err", err)
		e.space.removed.Store(true)
	}
}

// maxRewrite is the most bytes of SSTables that one step of a rewrite selects.
const maxRewrite = 64 << 20

// requestPass asks for a rewrite of the whole store. A pass in progress is finished first.
func (e *Engine) requestPass() { e.passes = min(e.passes+1, 2) }

// rewrite compacts the next key range of a full store. Pebble compacts only when its levels grow,
// which they do not while writes are rejected. A pass over all keys begins when it could free
// enough space for writes to resume, or after any delete if the ballast is running out.
func (e *Engine) rewrite() {
	p := e.space
	if garbage := p.garbage.Load(); e.passes == 0 && garbage > 0 && (garbage >= p.missing() || p.short.Load() > 0) {
		p.garbage.Add(-garbage)
		e.requestPass()
	}
	if e.passes == 0 || !e.rewriting.CompareAndSwap(false, true) {
		return
	}
	// The output of a compaction must fit beside its input.
	from := e.rewritten
	to, err := e.endOfRange(from, min(maxRewrite, max(p.ballast.want, p.free.Load())/8))
	if e.rewritten = to; to == nil {
		to = []byte{0xff}
		e.passes--
	}
	e.background.Go(func() {
		if err == nil {
			err = e.db.Compact(e.living, from, to, false)
		}
		e.rewriting.Store(false)
		if err == nil {
			p.look()
		} else if e.living.Err() == nil && !e.broken.Load() {
			e.warn("failed to compact a key range to free space", "err", err)
		}
		if isFull(err) {
			p.garbage.Add(p.usage.Load()) // another pass returns to this range
		}
	})
}

// endOfRange returns the key at which the SSTables after from add up to a size, or nil if they
// never do.
func (e *Engine) endOfRange(from []byte, size int64) ([]byte, error) {
	levels, err := e.db.SSTables()
	if err != nil {
		return nil, err
	}
	tables := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool {
		return bytes.Compare(t.Smallest.UserKey, from) <= 0
	})
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	for _, t := range tables {
		if size -= int64(t.Size); size <= 0 {
			return t.Smallest.UserKey, nil
		}
	}
	return nil, nil
}
