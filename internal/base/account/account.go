// Package account limits the memory that a process holds for requests, values, replies and peer queues.
// See docs/decisions/admission.md.
//
// A consumer is one connection or request, with the bytes that it has acquired. Its headroom is what it must
// leave free. A waiting consumer that gets bytes although they do not fit overdraws the account, and is its
// class's debtor. Add and TryOverdraw can also exceed the account, and create no debtor.
// A consumer calls Rest when it has no request left.
//
// # Invariants
//
//   - Acquire with a timeout leaves as many bytes free as its consumer has requested since Rest, up to a
//     quarter of the account. Large requests therefore wait while smaller ones still fit.
//   - One waiting consumer of each class may overdraw the account, by at most the account's size. That is the one
//     that has waited longest, so consumers that wait for more neither deadlock nor starve.
//   - Account.mu is a leaf lock.
package account

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultSize is the size of the account in a process without a memory limit.
const DefaultSize = 512 << 20

// reclaimInterval is the time between two calls of the function that OnShortage sets.
const reclaimInterval = 100 * time.Millisecond

// Class is a kind of consumer. Each class has its own queue and debtor, because a consumer may wait for the work of a
// class that is listed before its own. With only one debtor, a Client could hold the overdraft while it waits for
// Forwarded work that needs memory too.
type Class int

// The classes.
const (
	Forwarded Class = iota // Work for another process
	Shared                 // Work that belongs to no single connection
	Client
	numClasses
)

// Account counts bytes. It is safe for concurrent use.
type Account struct {
	size    int64
	used    atomic.Int64
	isShort atomic.Bool // Some consumer waits or is in debt

	mu           sync.Mutex // Guards the fields below
	queues       [numClasses]queue
	reclaim      func() // See OnShortage
	isReclaiming bool   // reclaimWhileShort is running or scheduled
}

// queue holds the waiters of one class, oldest first.
type queue struct {
	waiters    []*waiter
	advancedAt time.Time // When its first waiter was last served
	debtor     *Consumer // The consumer that may overdraw, or nil
	credit     int64     // What the debtor held before it overdrew
}

func (q *queue) debt() int64 {
	if q.debtor == nil {
		return 0
	}
	return max(q.debtor.balance.Load()-q.credit, 0)
}

// waiter is a blocked call of Consumer.Acquire.
type waiter struct {
	consumer *Consumer
	bytes    int64
	headroom int64 // Bytes that must stay free afterwards
	since    time.Time
	granted  chan struct{} // Closed when the consumer has the bytes
}

// New returns an account. A size of 0 selects DefaultSize.
func New(size int64) *Account { return &Account{size: cmp.Or(size, DefaultSize)} }

// Size returns the limit in bytes.
func (a *Account) Size() int64 { return a.size }

// Used returns the bytes of all consumers.
func (a *Account) Used() int64 { return a.used.Load() }

// IsScarce reports whether more than half of the account is in use.
func (a *Account) IsScarce() bool { return a.Used() > a.size/2 }

// LongestWait returns for how long the first of the current waiters has waited.
func (a *Account) LongestWait() (longest time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range a.queues {
		if waiters := a.queues[i].waiters; len(waiters) > 0 {
			longest = max(longest, time.Since(waiters[0].since))
		}
	}
	return longest
}

// OnShortage sets a function that runs repeatedly while consumers wait, and tries to free memory. The server's
// function closes stalled connections.
func (a *Account) OnShortage(reclaim func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reclaim = reclaim
}

func (a *Account) reclaimWhileShort() {
	a.mu.Lock()
	hasWaiters := slices.ContainsFunc(a.queues[:], func(q queue) bool { return len(q.waiters) > 0 })
	a.isReclaiming = hasWaiters
	reclaim := a.reclaim
	a.mu.Unlock()
	if hasWaiters {
		reclaim()
		time.AfterFunc(reclaimInterval, a.reclaimWhileShort)
	}
}

// Add counts memory that already exists and has no consumer. A negative n releases it.
func (a *Account) Add(n int) {
	a.used.Add(int64(n))
	if n < 0 && a.isShort.Load() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.grantWaiters()
	}
}

func (a *Account) enqueue(w *waiter) {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := &a.queues[w.consumer.class]
	q.waiters = append(q.waiters, w)
	a.isShort.Store(true) // Before used is read, so that no release goes unnoticed
	a.grantWaiters()
	if len(q.waiters) > 0 && a.reclaim != nil && !a.isReclaiming {
		a.isReclaiming = true
		go a.reclaimWhileShort()
	}
}

// hasAdvanced reports whether a queue has served its first waiter within d.
func (a *Account) hasAdvanced(class Class, d time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.queues[class].advancedAt) < d
}

// cancelWait reports whether w was still waiting.
func (a *Account) cancelWait(w *waiter) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := &a.queues[w.consumer.class]
	i := slices.Index(q.waiters, w)
	if i >= 0 {
		q.waiters = slices.Delete(q.waiters, i, i+1)
	}
	return i >= 0
}

// grantWaiters serves all waiters that fit or may overdraw. a.mu must be held.
func (a *Account) grantWaiters() {
	isShort := false
	for i := range a.queues {
		q := &a.queues[i]
		// An overdraft ends when it is repaid, or when the largest headroom is free again.
		if q.debt() == 0 || a.Used() <= a.size-a.size/4 {
			q.debtor = nil
		}
		q.waiters = slices.DeleteFunc(q.waiters, func(w *waiter) bool { return a.tryGrant(q, w) })
		isShort = isShort || q.debtor != nil // A queue that still has waiters has a debtor
	}
	a.isShort.Store(isShort)
}

// tryGrant gives w its bytes if they fit, or if its consumer is or can become the debtor. a.mu must be
// held.
func (a *Account) tryGrant(q *queue, w *waiter) bool {
	c := w.consumer
	// The overdrafts do not count against the headroom, because they must not delay small requests.
	debts := a.queues[Forwarded].debt() + a.queues[Shared].debt() + a.queues[Client].debt()
	if !c.takeIfLeft(w.bytes, w.headroom-debts) {
		if q.debtor == nil {
			q.debtor = c
			q.credit = c.balance.Load()
		}
		if q.debtor != c {
			return false
		}
		c.Add(int(w.bytes))
	}
	if q.waiters[0] == w {
		q.advancedAt = time.Now()
	}
	close(w.granted)
	return true
}
