package disk

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
)

// maxIdleIterators covers the lookups that wait for the device at one time.
// release closes any further iterator.
const maxIdleIterators = 64

// tableIterators reuses iterators over the SSTables, which saves 9% of the CPU time of a get from the
// device, and more in the lookup of a new key. An iterator has a fixed view, so it is reused only until the
// next flush. It also pins memtables and obsolete files, so the store closes the idle ones whenever it
// measures its free space.
//
// The iterators skip the memtables, so a lookup uses one only if memTableFilter shows that its key is in none.
// onFlushEnd calls invalidate before it updates that filter, so a reused iterator misses no write of the key.
type tableIterators struct {
	view atomic.Uint64 // Incremented by invalidate

	mu   sync.Mutex // Guards idle
	idle [numIteratorUses][]tableIterator
}

// iteratorUse is what a lookup expects to find, which decides the options of its iterator.
type iteratorUse int

const (
	forRecord iteratorUse = iota // It reads values, and keeps them out of the block cache
	forMiss                      // It reads and caches the Bloom filters of all levels
	numIteratorUses
)

type tableIterator struct {
	*pebble.Iterator
	buffers *block.BufferPool // See bypassBlockCache; nil for forMiss
	use     iteratorUse
	view    uint64 // tableIterators.view before the iterator was created
}

// Close closes the iterator and frees its buffers.
func (it tableIterator) Close() error {
	if it.buffers != nil {
		defer it.buffers.Release()
	}
	return it.Iterator.Close()
}

// invalidate ends the reuse of all existing iterators. It may run under Pebble's lock.
func (p *tableIterators) invalidate() { p.view.Add(1) }

// acquire returns an iterator that was created after the last call of invalidate.
func (p *tableIterators) acquire(db *pebble.DB, use iteratorUse) (it tableIterator, err error) {
	p.mu.Lock()
	if last := len(p.idle[use]) - 1; last >= 0 {
		it = p.idle[use][last]
		p.idle[use] = p.idle[use][:last]
	}
	p.mu.Unlock()
	view := p.view.Load()
	if it.Iterator != nil {
		if it.view == view {
			return it, nil
		}
		if err := it.Close(); err != nil {
			return tableIterator{}, err
		}
	}
	it = tableIterator{use: use, view: view}
	if use == forMiss {
		it.Iterator, err = db.NewIter(&withoutMemTables)
		return it, err
	}
	if it.Iterator, err = db.NewIter(&tablesOnly); err == nil {
		it.buffers = bypassBlockCache(it.Iterator)
	}
	return it, err
}

// release takes an iterator back, and returns its error.
func (p *tableIterators) release(it tableIterator) error {
	err := it.Error()
	p.mu.Lock()
	isReusable := err == nil && len(p.idle[it.use]) < maxIdleIterators && it.view == p.view.Load()
	if isReusable {
		p.idle[it.use] = append(p.idle[it.use], it)
	}
	p.mu.Unlock()
	if isReusable {
		return nil
	}
	return errors.Join(err, it.Close())
}

// closeAll closes the idle iterators, and makes release close the others.
func (p *tableIterators) closeAll() {
	p.invalidate()
	p.mu.Lock()
	idle := slices.Concat(p.idle[:]...)
	clear(p.idle[:])
	p.mu.Unlock()
	for _, it := range idle {
		_ = it.Close() // release has checked it for errors
	}
}

// Close shadows Pebble's method, which requires that no iterator is open.
func (d *database) Close() error {
	d.iterators.closeAll()
	return d.DB.Close()
}
