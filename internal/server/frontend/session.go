package frontend

import (
	"errors"
	"io"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/admission"
)

// Session runs one operation for a client without a Conn, as in HTTP. It shares the server's
// limits and counters, and Shutdown waits for it. It is not safe for concurrent use.
type Session struct {
	s        *Server
	batch    kv.Batch
	occupant // Holds its memory, and lets the server close it if its client stalls
}

// Errors with which a session rejects a request.
var (
	ErrTooLarge       = errors.New("the value is too large")
	ErrNoBufferMemory = admission.ErrNoMemory
	ErrShutdown       = errors.New("this server is shutting down; use another one")
)

// maxInitialAlloc limits the bytes allocated for a declared length before any data arrives.
// A client could otherwise take memory by declaring a large value that it never sends.
const maxInitialAlloc = 1 << 20

// NewSession starts a session. The caller must close it.
func (s *Server) NewSession() *Session {
	sess := &Session{s: s}
	sess.admission.Memory = s.cfg.Memory.NewConsumer(account.Client, s.ctx.Done())
	return sess
}

// AllowEviction lets the server call abort until Close, if the client stalls while others wait for memory.
func (sess *Session) AllowEviction(address string, abort func()) {
	sess.address = func() string { return address }
	sess.onEvict = abort
	sess.s.mu.Lock()
	defer sess.s.mu.Unlock()
	sess.s.sessions[sess] = struct{}{}
}

// sessionSender is the admission.Sender of a session's batch.
type sessionSender Session

func (s *sessionSender) Admission() *admission.Client { return &s.admission }
func (*sessionSender) Host() string                   { return "HTTP" }
func (*sessionSender) ExpectsReplies() bool           { return true }
func (*sessionSender) HasClosed() bool                { return false }

// Close releases the session's memory, including the value of its result.
func (sess *Session) Close() {
	sess.admission.Memory.Add(-int(sess.admission.Memory.Balance()))
	sess.s.mu.Lock()
	defer sess.s.mu.Unlock()
	delete(sess.s.sessions, sess)
}

// TransferTimeout returns the time allowed for transferring a request or reply of size bytes.
func TransferTimeout(size int) time.Duration { return readTimeout + transferTime(size) }

// ReadValue reads a value from r until EOF. length is the declared length, or -1 if unknown. It grows the
// buffer as data arrives, and charges it to the memory account that all clients share.
func (sess *Session) ReadValue(r io.Reader, length int64) ([]byte, error) {
	limit := sess.s.cfg.MaxValueLen
	if length > int64(limit) {
		return nil, sess.countRejection(StoreTooLarge, ErrTooLarge)
	}
	maxLen, nextSize := int(length), maxInitialAlloc
	if length < 0 {
		maxLen, nextSize = limit, SmallBuffer
	}
	var value []byte
	for {
		if len(value) == cap(value) {
			size := min(nextSize, maxLen+1) // The extra byte lets the next read detect EOF or an oversized value
			nextSize *= 2
			if !sess.admission.Memory.Acquire(ChargedBytes(size), sess.s.cfg.MaxBufferWait) {
				sess.s.total.noMemory.Add(1)
				return nil, sess.countRejection(StoreNoMemory, ErrNoBufferMemory)
			}
			larger := make([]byte, len(value), size)
			copy(larger, value)
			sess.admission.Memory.Add(-ChargedBytes(cap(value)))
			value = larger
		}
		sess.beginInputWait(sess.s, int64(len(value)))
		n, err := r.Read(value[len(value):cap(value)])
		sess.endInputWait(sess.s)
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
func (sess *Session) Do(op *kv.Op) kv.Result {
	s := sess.s
	if !s.beginRequest() {
		return kv.Result{Status: kv.Failed, Err: ErrShutdown}
	}
	defer s.active.Done()
	*sess.batch.Add() = *op
	sess.batch.Sender = (*sessionSender)(sess)
	done := make(chan struct{})
	start := s.Uptime()
	go func() { // A handler panic must end the process even if the caller recovers; see Conn.recoverPanic
		s.cfg.Handler.Do(&sess.batch)
		close(done)
	}()
	<-done
	s.observeBatch(0 /* stripe */, sess.batch.Ops[:1], sess.batch.Results[:1], s.Uptime()-start)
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
	// The session cannot see how fast its client reads the response. The stall clock therefore starts in the future,
	// when a link with four times minTransferRate would have delivered the value.
	sess.stall.start(s.Uptime() + transferTime(res.ValueBytes())/4)
	return *res
}

// RemoveOldValue deletes the key of a set that was rejected with ErrTooLarge, if the key belongs to a cache. Readers
// then miss instead of getting an outdated value.
func (sess *Session) RemoveOldValue(key []byte) {
	if sess.s.IsEvictable(key) {
		sess.Do(new(command.RemoveOldValue(key)))
	}
}
