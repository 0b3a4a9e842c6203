package disk

import (
	"unkai"
)

// relieve brings what was removed to the tables, where compactions drop it
// together with what it removes. With growth refused nothing else would fill
// the memtable, and the disk would stay full. One at a time: each makes a log, which
// takes room itself until it is done.
func (e *Engine) relieve() {
	if e.space.short.Load() > 0 {
		e.unwritten.Store(int64(e.cfg.Buckets))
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

// rewrite compacts the next range of buckets of a full store. Pebble compacts only when its levels
// grow, which they do not while writes are rejected. A pass over all buckets begins when it could
// free enough space for writes to resume, or after any delete if the ballast is running out.
func (e *Engine) rewrite() {
	p := e.space
	if garbage := p.garbage.Load(); e.unwritten.Load() <= 0 && garbage > 0 && (garbage >= p.missing() || p.short.Load() > 0) {
		p.garbage.Add(-garbage)
		e.unwritten.Store(int64(e.cfg.Buckets))
	}
	// The output of a compaction must fit beside its input.
	room, used := max(p.ballast.want, p.free.Load()), p.usage.Load()
	step := int(min(int64(e.cfg.Buckets)*room/8/max(1, used), int64(e.cfg.Buckets)/32))
	if step == 0 && used/int64(e.cfg.Buckets) > room/4 || e.unwritten.Load() <= 0 || !e.rewriting.CompareAndSwap(false, true) {
		return
	}
	first := e.rewritten % e.cfg.Buckets
	last := min(first+max(step, 1), e.cfg.Buckets) - 1
	e.rewritten = last + 1
	e.unwritten.Add(int64(first - last - 1))
	from, _ := bucketRange(unkai.Bucket(first))
	_, to := bucketRange(unkai.Bucket(last))
	e.background.Go(func() {
		err := e.db.Compact(e.living, from, to, false)
		if isFull(err) {
			e.unwritten.Store(int64(e.cfg.Buckets)) // come back to this range
		}
		e.rewriting.Store(false)
		if err == nil {
			p.look()
		} else if e.living.Err() == nil && !e.broken.Load() {
			e.warn("failed to compact a range to free space", "err", err)
		}
	})
}
