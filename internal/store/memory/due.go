package memory

import (
	"container/heap"
	"iter"
	"math"
	"math/bits"
	"slices"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// dueSummary is a partition's due index. It divides the tags into a power of two of equal ranges
// with about recordsPerCell records each, and has one cell per range. It is nil until the partition
// gets a record with a due time.
//
// A cell holds only lower bounds. A write lowers them, and a scan that reads the cell's records
// makes them exact. The index therefore takes under a byte per record, and a write to a full store
// needs no slot for it.
type dueSummary []dueCell

type dueCell struct {
	expiry    int64 // No record expires earlier; noExpiry if none expires
	hasDueNow bool  // A record may have the due time store.DueNow
}

const (
	recordsPerCell = 32            // A cell has 16 bytes, so this keeps the index under a byte per record
	noExpiry       = math.MaxInt64 // Later than every due time
)

func (c *dueCell) addRecord(due int64) {
	if due == store.DueNow {
		c.hasDueNow = true
	} else if due != store.NeverDue {
		c.expiry = min(c.expiry, due)
	}
}

// lowerBound returns a lower bound on the cell's due times that are at least from. A scan can exclude the
// tombstones, which have store.DueNow, with from.
func (c *dueCell) lowerBound(from int64) int64 {
	if c.hasDueNow && from <= store.DueNow {
		return store.DueNow
	}
	return c.expiry
}

// tagShift returns the number of tag bits within one cell.
func (d dueSummary) tagShift() int { return tagBits - bits.TrailingZeros(uint(len(d))) }

// addDue records the due time of a record that was just written.
func (p *partition) addDue(tag uint32, due int64) {
	if due == store.NeverDue {
		return
	}
	if p.due == nil {
		p.due = dueSummary{{expiry: noExpiry}}
	}
	p.resizeDue()
	p.due[tag>>p.due.tagShift()].addRecord(due)
}

// resizeDue splits or merges the cells to match the number of records.
func (p *partition) resizeDue() {
	records := int(p.counts.Items + p.counts.Tombstones + p.counts.Promises)
	for records > 2*recordsPerCell*len(p.due) {
		split := make(dueSummary, 2*len(p.due))
		for i, c := range p.due {
			split[2*i], split[2*i+1] = c, c
		}
		p.due = split
	}
	for len(p.due) > 1 && records < recordsPerCell/4*len(p.due) {
		merged := make(dueSummary, len(p.due)/2)
		for i := range merged {
			a, b := p.due[2*i], p.due[2*i+1]
			merged[i] = dueCell{min(a.expiry, b.expiry), a.hasDueNow || b.hasDueNow}
		}
		p.due = merged
	}
}

// dueScan merges a bucket's cells in order of due time. Its queue holds the cells that it has not
// read yet, and the records that it has found.
type dueScan struct {
	from, to int64
	queue    []dueItem
	keys     []byte // Each key is preceded by its length
	tables   scanner
}

// dueItem is a record, or a cell if isCell is set.
type dueItem struct {
	due    int64
	ref    uint64 // The record's hash, or the cell's first tag
	at     uint32 // The offset of the record's key, or the cell's partition within the bucket
	shift  uint8  // The cell's dueSummary.tagShift
	isCell bool
}

// reset prepares a scan of the due times from from to to. It keeps the buffers.
func (d *dueScan) reset(from, to int64) {
	d.from = max(from, store.DueNow)
	d.to = min(to, store.MaxDue)
	d.queue = d.queue[:0]
	d.keys = d.keys[:0]
}

// Len implements heap.Interface.
func (d *dueScan) Len() int { return len(d.queue) }

// Swap implements heap.Interface.
func (d *dueScan) Swap(i, j int) { d.queue[i], d.queue[j] = d.queue[j], d.queue[i] }

// Less implements heap.Interface. Records go first, so that a scan that ends early reads few cells.
func (d *dueScan) Less(i, j int) bool {
	a, b := &d.queue[i], &d.queue[j]
	if a.due != b.due {
		return a.due < b.due
	}
	return !a.isCell && b.isCell
}

// Push implements heap.Interface. It does nothing: the caller appends the item, which avoids an
// allocation.
func (d *dueScan) Push(any) {}

// Pop implements heap.Interface. It discards the item.
func (d *dueScan) Pop() any {
	d.queue = d.queue[:len(d.queue)-1]
	return nil
}

var dueScanPool = sync.Pool{New: func() any { return new(dueScan) }}

// ScanDue implements store.Engine.
func (e *Engine) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return func(yield func(store.DueEntry, error) bool) {
		d := dueScanPool.Get().(*dueScan)
		defer dueScanPool.Put(d)
		d.reset(from, to)
		parts, first := e.bucketPartitions(b)
		for i := range parts {
			d.queueCells(e.shardOf(first+i), &parts[i], i)
		}
		heap.Init(d)
		for len(d.queue) > 0 {
			item := d.queue[0]
			heap.Pop(d)
			if item.isCell {
				d.readCell(e.shardOf(first+int(item.at)), &parts[item.at], b, item)
				continue
			}
			key := d.keys[item.at+1:][:d.keys[item.at]]
			if !yield(store.DueEntry{Due: item.due, Hash: item.ref, Key: slices.Clip(key)}, nil) {
				return
			}
		}
	}
}

// queueCells queues the cells of a partition that may have matching records.
func (d *dueScan) queueCells(s *shard, p *partition, part int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.due == nil {
		return
	}
	p.resizeDue()
	shift := p.due.tagShift()
	for i := range p.due {
		if bound := p.due[i].lowerBound(d.from); bound <= d.to {
			d.queue = append(d.queue, dueItem{
				due: bound, ref: uint64(i) << shift, at: uint32(part), shift: uint8(shift), isCell: true,
			})
		}
	}
}

// readCell queues the matching records of a cell and makes the cell's bounds exact. It verifies
// only the records that it queues, because the others may have long values.
func (d *dueScan) readCell(s *shard, p *partition, b kv.Bucket, cell dueItem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	exact := dueCell{expiry: noExpiry}
	last := cell.ref + (1 << cell.shift) - 1
	for tag := cell.ref; tag <= last && p.dir != nil; {
		t := p.tableFor(uint32(tag))
		tag = d.tables.collectEntries(s.tableEntries(t), t, tag, last)
		for _, en := range d.tables.entries {
			var h header
			if !h.parseFrom(s.memoryAt(en.loc())) {
				continue
			}
			due := h.dueTime()
			exact.addRecord(due)
			// cell.due was a lower bound when the scan began, so a record with an earlier time was written since.
			// Yielding it now could break the scan's order.
			if due >= max(d.from, cell.due) && due <= d.to && h.isIntact(b) {
				d.queue = append(d.queue, dueItem{due: due, ref: h.hash(), at: uint32(len(d.keys))})
				d.keys = append(append(d.keys, byte(h.keyLen)), h.key()...)
				heap.Push(d, nil)
			}
		}
	}
	// The cells may have been split or merged since this one was queued. exact then describes another range.
	if p.due != nil && p.due.tagShift() == int(cell.shift) {
		p.due[cell.ref>>cell.shift] = exact
	}
}
