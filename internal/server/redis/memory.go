package redis

import (
	"bytes"

	"unkai/internal/base/account"
	"unkai/internal/core/resp"
)

// This file counts the requests and replies of Redis clients against the frontend's account.

// freeBytes is the part of a reservation that does not count against the account, so that
// small requests work while it is exhausted.
const freeBytes = 1 << 10

// budget is a source of memory. The budgets differ in what they do when memory is short:
//
//   - A connection waits.
//   - An overdraft exceeds the account's limit.
//   - A spareMemory fails.
//   - A programMemory (interpreter.go) charges the program's operation, and fails if that gets no more.
type budget interface {
	Reserve(bytes int) bool
	Release(bytes int)
}

// overdraft is the budget for procedures that have started. They cannot wait for memory, because the procedures of
// other connections wait for them.
// They may therefore exceed the account's limit; see account.Consumer.TryOverdraw.
type overdraft struct{ *account.Consumer }

func (o overdraft) Reserve(bytes int) bool { return o.TryOverdraw(bytes) }
func (o overdraft) Release(bytes int)      { o.Add(-bytes) }

// spareMemory is the budget that never waits, and leaves half of the account free.
type spareMemory struct{ *account.Consumer }

func (s spareMemory) Reserve(bytes int) bool { return s.TakeSpare(bytes) }
func (s spareMemory) Release(bytes int)      { s.Add(-bytes) }

// replyMemory is the rediscmd.Memory of the running command. It never waits, because the command has other memory in
// use. The zero value has no reservation.
type replyMemory struct {
	consumer *account.Consumer
	mayWait  bool // The caller can wait for the memory and repeat the command, so it takes only what is spare
	reserved int
	used     int // By the current execution of the command. It exceeds reserved after a failure.
}

// Reserve implements rediscmd.Memory.
func (m *replyMemory) Reserve(bytes int) bool {
	m.used += bytes
	missing := m.used - m.reserved
	switch {
	case missing <= 0:
		return true
	case m.mayWait && m.consumer.TakeSpare(missing), !m.mayWait && m.consumer.TryOverdraw(missing):
		m.reserved = m.used
		return true
	}
	return false
}

func (m *replyMemory) hasFailed() bool { return m.used > m.reserved }

func (m *replyMemory) release() {
	if m.used > 0 || m.reserved > 0 {
		m.consumer.Add(-m.reserved)
		m.reserved, m.used = 0, 0
	}
}

// reservation is memory that counts against the account. The zero value is empty.
type reservation struct{ bytes int }

func (r reservation) charged() int { return max(r.bytes-freeBytes, 0) }

// grow adds n bytes, if the budget has space.
func (r *reservation) grow(b budget, n int) bool {
	grown := reservation{r.bytes + n}
	if more := grown.charged() - r.charged(); more > 0 && !b.Reserve(more) {
		return false
	}
	*r = grown
	return true
}

func (r *reservation) release(b budget) {
	if n := r.charged(); n > 0 {
		b.Release(n)
	}
	r.bytes = 0
}

// keep returns a copy of v that references no request or item, if the budget has space.
func (r *reservation) keep(b budget, v resp.Value) (resp.Value, bool) {
	if !r.grow(b, sizeOf(v)) {
		return resp.Null, false
	}
	return cloneValue(v), true
}

func sizeOf(v resp.Value) int {
	n := resp.ValueSize + len(v.Bytes)
	for _, elem := range v.Elems {
		n += sizeOf(elem)
	}
	return n
}

func cloneValue(v resp.Value) resp.Value {
	elems := v.Elems
	v.Bytes, v.Elems = bytes.Clone(v.Bytes), make([]resp.Value, len(elems))
	for i, elem := range elems {
		v.Elems[i] = cloneValue(elem)
	}
	return v
}
