package account

import (
	"sync/atomic"
	"time"
)

// Consumer tracks the memory of one connection or request. Only one goroutine may call Acquire and Rest.
type Consumer struct {
	account *Account
	class   Class
	done    <-chan struct{}
	balance atomic.Int64
	taken   int64 // Bytes requested from Acquire with a timeout since Rest, even if released; sets the headroom
}

// NewConsumer returns an empty consumer. Closing done, which may be nil, ends its waits.
func (a *Account) NewConsumer(class Class, done <-chan struct{}) *Consumer {
	return &Consumer{account: a, class: class, done: done}
}

// Balance returns the bytes that the consumer has.
func (c *Consumer) Balance() int64 { return c.balance.Load() }

// IsDebtor reports whether the consumer has overdrawn the account.
func (c *Consumer) IsDebtor() bool {
	c.account.mu.Lock()
	defer c.account.mu.Unlock()
	return c.account.queues[c.class].debtor == c
}

// Add counts memory that already exists. A negative n releases memory.
func (c *Consumer) Add(n int) {
	if n != 0 {
		c.balance.Add(int64(n))
		c.account.Add(n)
	}
}

// Acquire waits for n bytes. It fails at once if the consumer alone would exceed the account. A Client or
// Shared consumer waits beyond the timeout while the earlier waiters are being served. With a timeout of 0 or
// less, Acquire does not wait, and may take the last free bytes.
func (c *Consumer) Acquire(n int, timeout time.Duration) bool {
	a, bytes := c.account, int64(n)
	if n > 0 && c.Balance()+bytes > a.size {
		return false
	}
	if timeout <= 0 {
		return c.takeIfLeft(bytes, 0)
	}
	c.taken += bytes
	headroom := min(c.taken, a.size/4)
	if c.takeIfLeft(bytes, headroom) {
		return true
	}
	w := &waiter{consumer: c, bytes: bytes, headroom: headroom, since: time.Now(), granted: make(chan struct{})}
	a.enqueue(w)
	for {
		select {
		case <-w.granted:
			return true
		case <-time.After(timeout):
			if c.class != Forwarded && a.hasAdvanced(c.class, timeout) {
				continue
			}
		case <-c.done:
		}
		return !a.cancelWait(w) // False from cancelWait means that the bytes were just granted
	}
}

// Rest records that the consumer has no request left. Its next one need not leave space for the earlier ones.
func (c *Consumer) Rest() { c.taken = 0 }

// TryAcquire acquires n bytes without waiting or overdrawing. It leaves as many bytes free as the consumer
// already has, up to a quarter of the account.
func (c *Consumer) TryAcquire(n int) bool {
	return c.takeIfLeft(int64(n), min(c.Balance(), c.account.size/4))
}

// TakeSpare acquires n bytes that would only save work, if that leaves half of the account free.
func (c *Consumer) TakeSpare(n int) bool { return c.takeIfLeft(int64(n), c.account.size/2) }

// TryOverdraw acquires n bytes for work that has started and cannot wait. It fails only if the consumer alone would
// exceed the account, or if all consumers together would hold more than twice its size.
func (c *Consumer) TryOverdraw(n int) bool {
	return c.Balance()+int64(n) <= c.account.size && c.takeIfLeft(int64(n), -c.account.size)
}

// takeIfLeft acquires n bytes if at least left bytes of the account stay free. A negative left
// overdraws it.
func (c *Consumer) takeIfLeft(n, left int64) bool {
	for a := c.account; n > 0; {
		used := a.Used()
		if a.size-used-n < left {
			return false
		}
		if a.used.CompareAndSwap(used, used+n) {
			c.balance.Add(n)
			break
		}
	}
	return true
}
