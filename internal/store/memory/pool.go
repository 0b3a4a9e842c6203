package memory

import (
	"errors"
	"fmt"
	"sync"
)

// The memory for records, hash tables and secondary index entries comes from one pagePool. Each shard takes
// pages from it and divides them into slots (slab.go). Ordinary writes cannot use the last 128th of the
// limit, which is the reserve. Deletes and writes with store.Write.UseReserve thus still work in a full store.

const (
	pageSize     = 64 << 10 // the unit in which memory moves between shards and size classes
	segmentPages = 1024     // pages per mmap call; untouched pages use no physical memory
	// maxResidentFree is the number of free pages that stay resident. Further ones are released to
	// the OS. Reusing a resident page needs no page fault.
	maxResidentFree = 1024
)

// allocPriority determines how much of the memory limit an allocation may use.
// An allocation that would exceed its priority's limit fails. The pool never evicts records.
type allocPriority uint8

const (
	priorityGrow      allocPriority = iota // may not use the reserve
	priorityRepair                         // may use half of the reserve; see store.Write.UseReserve
	priorityMove                           // may reach the limit, for a record that could also stay in its slot
	priorityRewrite                        // may exceed the limit, because it frees a record that is no shorter
	priorityDelete                         // may use half a reserve more than a rewrite, up to 17/16 of the limit
	priorityUnlimited                      // has no limit, for deletes that must not fail
)

// pagePool maps memory in segments, hands it to the shards in pages, and enforces the memory limit.
type pagePool struct {
	limit int64 // in bytes; 0 means unlimited

	mu       sync.Mutex // guards the fields below
	segments [][]byte   // append-only, so copies of the slice remain valid
	nextPage uint32     // the first page that was never allocated
	resident []uint32   // free pages
	released []uint32   // free pages that were released to the OS
	used     int64      // allocated pages
}

func newPool(limit int64) *pagePool { return &pagePool{limit: limit} }

// pageLimit returns how many pages may be in use after an allocation.
func (p *pagePool) pageLimit(prio allocPriority) int64 {
	pages := p.limit / pageSize
	reserve := max(4, pages/128)
	switch {
	case p.limit == 0 || prio == priorityUnlimited:
		return 1 << 40
	case prio == priorityDelete:
		return pages + pages/16
	case prio == priorityRewrite: // Readers can delay the release of old records, so rewrites can reach this limit
		return pages + pages/16 - reserve/2
	case prio == priorityMove:
		return pages
	case prio == priorityRepair:
		return pages - reserve/2
	}
	return pages - reserve
}

// allocPage returns a page, which is not zeroed, and the current list of segments.
func (p *pagePool) allocPage(prio allocPriority) (page uint32, segments [][]byte, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used >= p.pageLimit(prio) {
		return 0, nil, false
	}
	switch {
	case len(p.resident) > 0:
		page = p.resident[len(p.resident)-1]
		p.resident = p.resident[:len(p.resident)-1]
	case len(p.released) > 0:
		page = p.released[len(p.released)-1]
		p.released = p.released[:len(p.released)-1]
	default:
		if int(p.nextPage) == len(p.segments)*segmentPages {
			m, err := mapMemory(segmentPages * pageSize)
			if err != nil { // out of memory, which the caller treats like the limit
				return 0, nil, false
			}
			p.segments = append(p.segments, m)
		}
		page = p.nextPage
		p.nextPage++
	}
	p.used++
	return page, p.segments, true
}

func (p *pagePool) freePage(page uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used--
	if len(p.resident) < maxResidentFree || !releaseToOS(pageOf(p.segments, page)) {
		p.resident = append(p.resident, page)
		return
	}
	p.released = append(p.released, page)
}

// usage returns the bytes in use, and whether writes that need more space are rejected.
func (p *pagePool) usage() (used int64, full bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used * pageSize, p.used >= p.pageLimit(priorityGrow)
}

func (p *pagePool) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, m := range p.segments {
		if err := unmapMemory(m); err != nil {
			errs = append(errs, fmt.Errorf("memory: unmap: %w", err))
		}
	}
	p.segments = nil
	return errors.Join(errs...)
}

func pageOf(segments [][]byte, page uint32) []byte {
	off := int(page%segmentPages) * pageSize
	return segments[page/segmentPages][off : off+pageSize : off+pageSize]
}
