package memcache

import (
	"errors"
	"io"
	"time"

	"unkai"
)

// Session runs an operation of a client that speaks another protocol. It is bounded and
// counted like those that come by connections, and Shutdown waits for it. One goroutine
// uses it.
type Session struct {
	s     *Server
	batch unkai.Batch
	held  int // from the server's budget
}

// Why a session refuses: nothing was tried.
var (
	ErrTooLarge       = errors.New("the value is too large")
	ErrNoBufferMemory = error(errNoRoom{})
	errShutdown       = errors.New("this server is shutting down; use another one")
)

// trusted is how many bytes are set aside because a client has announced them.
const trusted = 1 << 20

// NewSession begins a session. End it.
func (s *Server) NewSession() *Session { return &Session{s: s} }

// Close gives up what the session holds, the value of its result too.
func (x *Session) Close() { x.release(x.held) }

// Limits are the lengths of the longest key and of the longest value.
func (s *Server) Limits() (key, value int) { return s.cfg.MaxKeyLen, s.cfg.MaxValueLen }

// SupportsTerms reports whether terms are kept that are given with values.
func (s *Server) SupportsTerms() bool { return s.cfg.SupportsTerms != nil && s.cfg.SupportsTerms() }

// Lister lists keys; nil: nobody does here.
func (s *Server) Lister() Lister { return s.cfg.Lister }

// Now is what the expiry of an item is compared with, in milliseconds since 1970.
func (s *Server) Now() int64 { return s.cfg.Now() }

// TransferTimeout is how long a request or a reply of so many bytes may be on its way.
func TransferTimeout(size int) time.Duration { return halfTimeout + allowance(size) }

// ReadValue reads a value to its end. Its length is -1 where it is not known.
func (x *Session) ReadValue(from io.Reader, length int64) ([]byte, error) {
	limit := x.s.cfg.MaxValueLen
	if length > int64(limit) {
		return nil, x.refuse(storeTooLarge, ErrTooLarge)
	}
	most, next := int(length), trusted
	if length < 0 {
		most, next = limit, smallBuffer
	}
	var value []byte
	for {
		if len(value) == cap(value) {
			size := min(next, most+1) // the end shows in the byte to spare
			next *= 2
			if !x.hold(size) {
				return nil, x.refuse(storeNoMemory, ErrNoBufferMemory)
			}
			larger := make([]byte, len(value), size)
			copy(larger, value)
			x.release(cap(value))
			value = larger
		}
		n, err := from.Read(value[len(value):cap(value)])
		value = value[:len(value)+n]
		switch {
		case len(value) > limit:
			return nil, x.refuse(storeTooLarge, ErrTooLarge)
		case errors.Is(err, io.EOF):
			return value, nil
		case err != nil:
			return nil, err
		}
	}
}

func (x *Session) release(n int) {
	x.s.budget.give(n)
	x.held -= n
}

// hold takes memory from what all clients have together.
func (x *Session) hold(n int) bool {
	if !x.s.budget.take(n) {
		x.s.total.noMemory.Add(1)
		return false
	}
	x.held += n
	return true
}

func (x *Session) refuse(count int, err error) error {
	x.count(func(t *tally) { t[count]++ })
	return err
}

func (x *Session) count(f func(*tally)) {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	f(&x.s.total.tally)
}

// Do runs an operation. The result's value is there until the session ends.
func (x *Session) Do(op *unkai.Op) unkai.Result {
	s := x.s
	s.mu.Lock()
	closing := s.closing
	if !closing {
		s.served.Add(1)
	}
	s.mu.Unlock()
	if closing {
		return unkai.Result{Status: unkai.Failed, Err: errShutdown}
	}
	defer s.served.Done()
	*x.batch.Add() = *op
	done := make(chan struct{})
	go func() { // whoever recovers from a panic of the caller must not from one of the handler: see mend
		s.cfg.Handler.Do(&x.batch)
		close(done)
	}()
	<-done
	res := &x.batch.Results[0]
	if s.detail.enabled.Load() {
		s.detail.record(op, res)
	}
	x.count(func(t *tally) {
		t.result(op, res)
		t[bytesRead] += int64(len(op.Value))
		t[bytesWritten] += int64(len(res.Item.Value))
		if res.Err != nil {
			s.failure(t, op, res)
		}
	})
	if !x.hold(len(res.Item.Value)) {
		*res = unkai.Result{Status: unkai.InDoubt, Err: ErrNoBufferMemory}
	}
	return *res
}
