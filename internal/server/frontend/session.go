package frontend

import (
	"errors"
	"io"
	"time"

	"unkai"
	"unkai/internal/core/command"
)

// Session runs one operation for a client without a Conn, as in HTTP. It shares the server's
// limits and counters, and Shutdown waits for it. It is not safe for concurrent use.
type Session struct {
	s       *Server
	batch   unkai.Batch
	charged int // Bytes acquired from the server's budget
}

// Errors with which a session rejects a request.
var (
	ErrTooLarge       = errors.New("the value is too large")
	ErrNoBufferMemory = errors.New("not enough buffer memory for a value of this size")
	ErrShutdown       = errors.New("this server is shutting down; use another one")
)

// maxInitialAlloc limits the bytes allocated for a declared length before any data arrives.
const maxInitialAlloc = 1 << 20

// NewSession starts a session. The caller must close it.
func (s *Server) NewSession() *Session { return &Session{s: s} }

// Close releases the session's memory, including the value of its result.
func (sess *Session) Close() { sess.release(sess.charged) }

// TransferTimeout returns the time allowed for transferring a request or reply of size bytes.
func TransferTimeout(size int) time.Duration { return readTimeout + transferTime(size) }

// ReadValue reads a value from r until EOF. length is the declared length, or -1 if unknown.
func (sess *Session) ReadValue(r io.Reader, length int64) ([]byte, error) {
	limit := sess.s.cfg.MaxValueLen
	if length > int64(limit) {
		return nil, sess.countRejection(StoreTooLarge, ErrTooLarge)
	}
	maxLen, next := int(length), maxInitialAlloc
	if length < 0 {
		maxLen, next = limit, SmallBuffer
	}
	var value []byte
	for {
		if len(value) == cap(value) {
			size := min(next, maxLen+1) // The extra byte lets the next read detect EOF or an oversized value
			next *= 2
			if !sess.acquire(size) {
				return nil, sess.countRejection(StoreNoMemory, ErrNoBufferMemory)
			}
			larger := make([]byte, len(value), size)
			copy(larger, value)
			sess.release(cap(value))
			value = larger
		}
		n, err := r.Read(value[len(value):cap(value)])
		value = value[:len(value)+n]
		switch {
		case len(value) > limit:
			return nil, sess.countRejection(StoreTooLarge, ErrTooLarge)
		case errors.Is(err, io.EOF):
			return value, nil
		case err != nil:
			return nil, err
		}
	}
}

func (sess *Session) release(n int) {
	sess.s.budget.release(n)
	sess.charged -= n
}

// acquire waits for n bytes of the server's budget.
func (sess *Session) acquire(n int) bool {
	if !sess.s.budget.acquire(sess.s.ctx, n) {
		sess.s.total.noMemory.Add(1)
		return false
	}
	sess.charged += n
	return true
}

func (sess *Session) countRejection(counter int, err error) error {
	sess.updateCounts(func(t *CommandCounts) { t[counter]++ })
	return err
}

func (sess *Session) updateCounts(f func(*CommandCounts)) {
	sess.s.mu.Lock()
	defer sess.s.mu.Unlock()
	f(&sess.s.total.commands)
}

// Do runs an operation. The result's value is valid until Close.
func (sess *Session) Do(op *unkai.Op) unkai.Result {
	s := sess.s
	if !s.beginRequest() {
		return unkai.Result{Status: unkai.Failed, Err: ErrShutdown}
	}
	defer s.active.Done()
	*sess.batch.Add() = *op
	done, start := make(chan struct{}), s.Uptime()
	go func() { // A handler panic must end the process even if the caller recovers; see recoverPanic
		sess.execute()
		close(done)
	}()
	<-done
	s.durations[0][op.Kind].Observe(s.Uptime()-start, 1)
	res := &sess.batch.Results[0]
	if s.Detail.Enabled.Load() {
		s.Detail.record(op, res)
	}
	sess.updateCounts(func(t *CommandCounts) {
		t.RecordResult(op, res)
		t[BytesRead] += int64(len(op.Value))
		t[BytesWritten] += int64(len(res.Item.Value))
		if res.Err != nil {
			s.RecordFailure(t, op, res)
		}
	})
	return *res
}

// execute runs the session's operation and charges its value to the budget. If that is exhausted, a
// read drops its value, waits for the memory and runs again.
func (sess *Session) execute() {
	b := &sess.batch
	for reserved, repeats := 0, 0; ; repeats++ {
		sess.s.cfg.Handler.Do(b)
		missing := max(len(b.Results[0].Item.Value)-reserved, 0)
		if sess.s.budget.tryAcquire(missing) {
			sess.charged += missing
			return
		}
		b.Results[0] = noMemoryResult(&b.Ops[0])
		b.Values = nil
		if !command.IsReadOnly(&b.Ops[0]) || repeats == maxReadRepeats {
			sess.s.total.noMemory.Add(1)
			return
		}
		if !sess.acquire(missing) {
			return
		}
		reserved += missing
		b.Results = b.Results[:0]
	}
}

// RemoveOldValue deletes key after a set was rejected with ErrTooLarge, if the key belongs to a cache
// namespace. The client gets the error of its set even if the delete fails.
func (sess *Session) RemoveOldValue(key []byte) {
	if sess.s.IsEvictable(key) {
		sess.Do(&unkai.Op{Kind: unkai.Delete, Key: key, Evict: true})
	}
}
