package account

import (
	"sync/atomic"
	"time"
)

// Holder is the balance of one connection or request. Only one goroutine may call Acquire and Rest.
type Holder struct {
	account *Account
	class   Class
	done    <-chan struct{}
	held    atomic.Int64
	taken   int64 // By Acquire, since Rest
}

// NewHolder returns an empty holder. Closing done, which may be nil, ends its waits.
func (a *Account) NewHolder(class Class, done <-chan struct{}) *Holder {
	return &Holder{account: a, class: class, done: done}
}

// Held returns the holder's balance.
func (h *Holder) Held() int64 { return h.held.Load() }

// IsDebtor reports whether the holder has overdrawn the account.
func (h *Holder) IsDebtor() bool {
	h.account.mu.Lock()
	defer h.account.mu.Unlock()
	return h.account.queues[h.class].debtor == h
}

// Add counts memory that already exists. A negative n releases memory.
func (h *Holder) Add(n int) {
	if n != 0 {
		h.held.Add(int64(n))
		h.account.Add(n)
	}
}

// Acquire waits for n bytes. It fails at once if the holder alone would exceed the account. A Client or
// Shared holder waits beyond the timeout while the earlier waiters are being served. With a timeout of 0 or
// less, Acquire does not wait, and may take the last free bytes.
func (h *Holder) Acquire(n int, timeout time.Duration) bool {
	a, bytes := h.account, int64(n)
	if n > 0 && h.Held()+bytes > a.size {
		return false
	}
	if timeout <= 0 {
		return h.takeIfLeft(bytes, 0)
	}
	h.taken += bytes
	headroom := min(h.taken, a.size/4)
	if h.takeIfLeft(bytes, headroom) {
		return true
	}
	w := &waiter{holder: h, bytes: bytes, headroom: headroom, since: time.Now(), granted: make(chan struct{})}
	a.enqueue(w)
	for {
		select {
		case <-w.granted:
			return true
		case <-time.After(timeout):
			if h.class != Forwarded && a.hasAdvanced(h.class, timeout) {
				continue
			}
		case <-h.done:
		}
		return !a.cancelWait(w) // False from cancelWait means that the bytes were just granted
	}
}

// Rest records that the holder has no request left. Its next one need not leave space for the earlier ones.
func (h *Holder) Rest() { h.taken = 0 }

// TryAcquire acquires n bytes without waiting or overdrawing. It leaves as many bytes free as the holder
// already has, up to a quarter of the account.
func (h *Holder) TryAcquire(n int) bool {
	return h.takeIfLeft(int64(n), min(h.Held(), h.account.size/4))
}

// TakeSpare acquires n bytes that would only save work, if that leaves half of the account free.
func (h *Holder) TakeSpare(n int) bool { return h.takeIfLeft(int64(n), h.account.size/2) }

// TryOverdraw acquires n bytes for work that has started and cannot wait.
func (h *Holder) TryOverdraw(n int) bool {
	return h.Held()+int64(n) <= h.account.size && h.takeIfLeft(int64(n), -h.account.size)
}

// takeIfLeft acquires n bytes if at least left bytes of the account stay free. A negative left
// overdraws it.
func (h *Holder) takeIfLeft(n, left int64) bool {
	for a := h.account; n > 0; {
		used := a.Used()
		if a.size-used-n < left {
			return false
		}
		if a.used.CompareAndSwap(used, used+n) {
			h.held.Add(n)
			break
		}
	}
	return true
}
