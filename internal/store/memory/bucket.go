package memory

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// DropBucket implements store.Engine. It detaches all records atomically, and then frees their
// slots one table at a time.
func (e *Engine) DropBucket(b kv.Bucket) error {
	parts, first := e.bucketPartitions(b)
	type index struct {
		dir   []table
		depth uint8
	}
	dropped := make([]index, len(parts))
	e.lockBucket(b)
	for i := range parts {
		p, s := &parts[i], e.shardOf(first+i)
		dropped[i] = index{slices.Clone(p.dir), p.depth}
		s.counts.Sub(p.counts)
		p.counts = store.Counts{}
		p.detachTables()
	}
	e.minBallots[b].Store(0)
	e.watermarks[b].Store(nil)
	e.unlockBucket(b)
	for i := range parts {
		p, s := &parts[i], e.shardOf(first+i)
		forEachTable(dropped[i].dir, dropped[i].depth, func(t *table, _ uint32) {
			s.mu.Lock()
			s.releaseTable(p, t, b)
			s.mu.Unlock()
		})
	}
	return nil
}

// releaseTable releases a table and its records. A corrupt record's slots leak until the process
// exits, because its header cannot be trusted.
func (s *shard) releaseTable(p *partition, t *table, b kv.Bucket) {
	for _, en := range s.tableEntries(t) {
		if en == 0 || !en.isIntact() {
			continue
		}
		if h, ok := parseHeader(s.memoryAt(en.loc())); ok && h.isIntact(b) {
			s.releaseRecord(p, en.loc(), &h)
		}
	}
	s.releaseSlot(p, t.loc)
}
