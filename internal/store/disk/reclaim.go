package disk

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// flushDeletes flushes the memtable, so that compactions can drop deleted data. A full store
// rejects most writes, so the memtable would otherwise never fill and the disk would stay full.
// Only one such flush runs at a time, because each creates a WAL file that uses space.
func (e *Engine) flushDeletes() {
	if e.space.pressure.Load() > 0 {
		e.requestRewritePass()
	}
	if e.reclaimFlush != nil {
		select {
		case <-e.reclaimFlush:
		default:
			e.space.hasDeletes.Store(true) // Retry at the next sample
			return
		}
	}
	if e.db.Metrics().MemTable.Count > 2 { // The flush would queue behind others
		e.space.hasDeletes.Store(true)
		return
	}
	var err error
	if e.reclaimFlush, err = e.db.AsyncFlush(); err != nil && !e.hasFailed.Load() {
		e.log.Warn("failed to flush deletes to free space; retrying", "err", err)
		e.space.hasDeletes.Store(true)
	}
}

// maxRewriteBytes limits the size of the SSTables that one rewrite step selects.
const maxRewriteBytes = 64 << 20

// requestRewritePass schedules a rewrite of the whole store. A pass in progress finishes first.
func (e *Engine) requestRewritePass() { e.rewritePasses = min(e.rewritePasses+1, 2) }

// rewriteNextRange compacts the next key range of a full store. Pebble compacts only when its
// levels grow, which they do not while writes are rejected. A pass over all keys starts when it
// could free enough space for writes to resume, or after any delete if the ballast is running out.
func (e *Engine) rewriteNextRange() {
	space := e.space
	if garbage := space.garbage.Load(); e.rewritePasses == 0 && garbage > 0 && (garbage >= space.shortfall() || space.pressure.Load() > 0) {
		space.garbage.Add(-garbage)
		e.requestRewritePass()
	}
	if e.rewritePasses == 0 || !e.rewriting.CompareAndSwap(false, true) {
		return
	}
	// The output of a compaction must fit beside its input.
	from := e.rewriteCursor
	to, err := e.endOfRange(from, min(maxRewriteBytes, max(space.ballast.target, space.free.Load())/8))
	if e.rewriteCursor = to; to == nil {
		to = []byte{0xff}
		e.rewritePasses--
	}
	e.background.Go(func() {
		if err == nil {
			err = e.db.Compact(e.ctx, from, to, false)
		}
		e.rewriting.Store(false)
		if err == nil {
			space.requestSample()
		} else if e.ctx.Err() == nil && !e.hasFailed.Load() {
			e.logWarning("failed to compact a key range to free space", "err", err)
		}
		if isDiskFull(err) {
			space.garbage.Add(space.usage.Load()) // another pass returns to this range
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
