package memcache

import (
	"errors"
	"io"
	"time"

	"unkai"
)

// Session runs one operation for a client of another protocol, such as HTTP. It shares the server's
// limits and counters, and Shutdown waits for it. It is not safe for concurrent use.
type Session struct {
	s       *Server
	batch   unkai.Batch
	charged int // Bytes acquired from the server's budget
}

// Errors with which a session rejects a request.
var (
	ErrTooLarge       = errors.New("the value is too large")
	ErrNoBufferMemory = error(bufferLimitError{})
	errShutdown       = errors.New("this server is shutting down; use another one")
)

// maxInitialAlloc limits the bytes allocated for a declared length before any data arrives.
const maxInitialAlloc = 1 << 20

// NewSession starts a session. The caller must close it.
func (s *Server) NewSession() *Session { return &Session{s: s} }

// Close releases the session's memory, including the value of its result.
func (sess *Session) Close() { sess.release(sess.charged) }

// Limits returns the maximum key and value lengths.
func (s *Server) Limits() (key, value int) { return s.cfg.MaxKeyLen, s.cfg.MaxValueLen }

// SupportsTerms reports whether the cluster stores client-supplied index terms.
func (s *Server) SupportsTerms() bool { return s.cfg.SupportsTerms != nil && s.cfg.SupportsTerms() }

// Lister returns the key lister, or nil if listing is unavailable.
func (s *Server) Lister() Lister { return s.cfg.Lister }

// Now returns the time that expiration is checked against, in Unix milliseconds.
func (s *Server) Now() int64 { return s.cfg.Now() }

// TransferTimeout returns the time allowed for transferring a request or reply of size bytes.
func TransferTimeout(size int) time.Duration { return readTimeout + transferTime(size) }

// ReadValue reads a value from r until EOF. length is the declared length, or -1 if unknown.
func (sess *Session) ReadValue(r io.Reader, length int64) ([]byte, error) {
	limit := sess.s.cfg.MaxValueLen
	if length > int64(limit) {
		return nil, sess.countRejection(storeTooLarge, ErrTooLarge)
	}
	maxLen, next := int(length), maxInitialAlloc
	if length < 0 {
		maxLen, next = limit, smallBuffer
	}
	var value []byte
	for {
		if len(value) == cap(value) {
			size := min(next, maxLen+1) // The extra byte lets the next read detect EOF or an oversized value
			next *= 2
			if !sess.tryAcquire(size) {
				return nil, sess.countRejection(storeNoMemory, ErrNoBufferMemory)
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
			return nil, sess.countRejection(storeTooLarge, ErrTooLarge)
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

// tryAcquire reserves n bytes from the server's budget.
func (sess *Session) tryAcquire(n int) bool {
	if !sess.s.budget.tryAcquire(n) {
		sess.s.total.noMemory.Add(1)
		return false
	}
	sess.charged += n
	return true
}

func (sess *Session) countRejection(counter int, err error) error {
	sess.updateCounts(func(t *commandCounts) { t[counter]++ })
	return err
}

func (sess *Session) updateCounts(f func(*commandCounts)) {
	sess.s.mu.Lock()
	defer sess.s.mu.Unlock()
	f(&sess.s.total.commands)
}

// Do runs an operation. The result's value is valid until Close.
func (sess *Session) Do(op *unkai.Op) unkai.Result {
	s := sess.s
	s.mu.Lock()
	closing := s.closing
	if !closing {
		s.active.Add(1)
	}
	s.mu.Unlock()
	if closing {
		return unkai.Result{Status: unkai.Failed, Err: errShutdown}
	}
	defer s.active.Done()
	*sess.batch.Add() = *op
	done, start := make(chan struct{}), s.uptime()
	go func() { // A handler panic must end the process even if the caller recovers; see recoverPanic
		s.cfg.Handler.Do(&sess.batch)
		close(done)
	}()
	<-done
	s.durations[0][op.Kind].Observe(s.uptime()-start, 1)
	res := &sess.batch.Results[0]
	if s.detail.enabled.Load() {
		s.detail.record(op, res)
	}
	sess.updateCounts(func(t *commandCounts) {
		t.recordResult(op, res)
		t[bytesRead] += int64(len(op.Value))
		t[bytesWritten] += int64(len(res.Item.Value))
		if res.Err != nil {
			s.recordFailure(t, op, res)
		}
	})
	if !sess.tryAcquire(len(res.Item.Value)) {
		*res = unkai.Result{Status: unkai.InDoubt, Err: ErrNoBufferMemory}
	}
	return *res
}
