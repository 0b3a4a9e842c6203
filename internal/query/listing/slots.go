package listing

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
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

// slotPool is a first-in, first-out semaphore that limits how many requests wait, and for how long.
type slotPool struct {
	slots      *semaphore.Weighted
	waiting    atomic.Int64
	maxWaiting int64
	timeout    time.Duration
}

func newSlotPool(slots, maxWaiting int64, timeout time.Duration) *slotPool {
	return &slotPool{slots: semaphore.NewWeighted(slots), maxWaiting: maxWaiting, timeout: timeout}
}

// acquire waits for a slot. It returns false if a limit is reached or ctx ends first.
func (p *slotPool) acquire(ctx context.Context) bool {
	if p.tryAcquire() {
		return true
	}
	defer p.waiting.Add(-1)
	if p.waiting.Add(1) > p.maxWaiting {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	return p.slots.Acquire(ctx, 1) == nil
}

// tryAcquire takes a slot if one is free and no request waits.
func (p *slotPool) tryAcquire() bool { return p.slots.TryAcquire(1) }

func (p *slotPool) release() { p.slots.Release(1) }

func (p *slotPool) hasWaiters() bool { return p.waiting.Load() > 0 }

// pageSlot is the slot of one page, and decides when that page must end. One goroutine uses it.
type pageSlot struct {
	isBrief    bool      // See kv.List.Brief
	pool       *slotPool // Nil while the page has no slot
	acquiredAt time.Time
	deadline   time.Time     // Counts from the page's first slot
	waited     time.Duration // For all its slots
}

// acquire waits for a slot in pool. It first releases the slot that the page has in another pool.
func (s *pageSlot) acquire(ctx context.Context, pool *slotPool) error {
	if s.pool == pool {
		return nil
	}
	s.release()
	start := time.Now()
	ok := pool.acquire(ctx)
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
