package listing

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// This file shares a node's capacity among listings, queries and backups. Each kind of work has its own slots, so
// that a lookup in an index never waits for a scan. Within a kind, requests get their slots in the order of arrival.

const (
	// maxPages limits the pages of listings that a node builds concurrently, and separately those of queries. Each
	// uses a few MB.
	maxPages = 4
	// maxWaitingPages limits the pages of one kind that wait for a slot.
	maxWaitingPages = 1024
	// maxWait is how long a page waits for a slot before it fails with ErrBusy.
	maxWait = 2 * time.Second
	// pageTimeout ends a page even if it is nearly empty, as it can be for a rare prefix. The
	// client continues with the next page.
	pageTimeout = 3 * time.Second
	// briefPageTimeout replaces pageTimeout while another page waits for the slot. It also does if List.Brief is set,
	// because the clients of such listings have short timeouts.
	briefPageTimeout = 200 * time.Millisecond
)

// ErrBusy means that too many pages are being built.
var ErrBusy = errors.New("too many concurrent key listings or queries; try again")

// slotLimits are the limits of a slotPool.
type slotLimits struct {
	running, waiting int
	wait             time.Duration
}

var (
	clientPageLimits = slotLimits{running: maxPages, waiting: maxWaitingPages, wait: maxWait}
	backupPageLimits = slotLimits{running: MaxBackupPages, waiting: maxWaitingPages, wait: maxWait}
)

// slotPool is a first-in, first-out semaphore. The zero value is ready to use.
type slotPool struct {
	mu      sync.Mutex
	running int
	waiting []chan struct{} // Oldest first; release closes one to hand over its slot
}

// acquire waits for a slot. It returns false if a limit is reached or ctx ends first.
func (p *slotPool) acquire(ctx context.Context, limits slotLimits) bool {
	granted, ok := p.enqueue(limits)
	if granted == nil {
		return ok
	}
	timeout := time.NewTimer(limits.wait)
	defer timeout.Stop()
	select {
	case <-granted:
		return true
	case <-timeout.C:
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.waiting, granted)
	if i < 0 { // The slot has just been handed over
		return true
	}
	p.waiting = slices.Delete(p.waiting, i, i+1)
	return false
}

// tryAcquire takes a slot if fewer than limit are in use.
func (p *slotPool) tryAcquire(limit int) bool {
	_, ok := p.enqueue(slotLimits{running: limit})
	return ok
}

// enqueue takes a free slot, or else returns a channel on which to wait for one. ok is false if the queue is full.
func (p *slotPool) enqueue(limits slotLimits) (granted chan struct{}, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running < limits.running {
		p.running++
		return nil, true
	}
	if len(p.waiting) >= limits.waiting {
		return nil, false
	}
	granted = make(chan struct{})
	p.waiting = append(p.waiting, granted)
	return granted, true
}

func (p *slotPool) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) == 0 {
		p.running--
		return
	}
	close(p.waiting[0])
	p.waiting = slices.Delete(p.waiting, 0, 1)
}

func (p *slotPool) hasWaiters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting) > 0
}

// pageSlot is the slot of one page, and decides when that page must end. One goroutine uses it.
type pageSlot struct {
	isBrief    bool      // See kv.List.Brief
	pool       *slotPool // Nil while the page has no slot
	acquiredAt time.Time
	deadline   time.Time     // Counts from the page's first slot
	waited     time.Duration // For all its slots
}

// acquire waits for a slot in pool. It first releases the slot that the page has in another pool.
func (s *pageSlot) acquire(ctx context.Context, pool *slotPool, limits slotLimits) error {
	if s.pool == pool {
		return nil
	}
	s.release()
	start := time.Now()
	ok := pool.acquire(ctx, limits)
	s.acquiredAt = time.Now()
	s.waited += s.acquiredAt.Sub(start)
	if !ok {
		return ErrBusy
	}
	s.pool = pool
	if s.deadline.IsZero() {
		s.deadline = s.acquiredAt.Add(pageTimeout)
	}
	return nil
}

func (s *pageSlot) release() {
	if s.pool != nil {
		s.pool.release()
		s.pool = nil
	}
}

// hasExpired reports whether the page must end with the keys that it has.
func (s *pageSlot) hasExpired() bool {
	now := time.Now()
	if now.After(s.deadline) {
		return true
	}
	return now.Sub(s.acquiredAt) > briefPageTimeout && (s.isBrief || s.pool.hasWaiters())
}
