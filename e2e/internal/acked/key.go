// Package acked checks that a server keeps the writes that it has acknowledged. A workload reports
// its requests and their replies, and the checker decides whether each read was possible. The checker
// uses no connection and no clock.
//
// A write is a set or a delete. It is in one of these states:
//
//   - In flight: its reply has not arrived. Writes in flight take effect in the order in which they started.
//   - Applied: the server has acknowledged it, or a read has returned it.
//   - In doubt: it failed with an unknown outcome. It may take effect once, at any later time.
//   - Rejected: the server has replied that it did not apply the write.
//
// A write is superseded once a later write is known to have replaced it. A read may return any write
// that is not rejected and was not superseded before the read started.
//
// A miss does not show which delete caused it. Whenever a key is known to be absent, the checker
// therefore assumes that one delete in doubt has taken effect.
package acked

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// These errors report a read that was not possible.
var (
	ErrLostWrite    = errors.New("an acknowledged write was lost")
	ErrResurrected  = errors.New("a deleted key reappeared")
	ErrNeverWritten = errors.New("a value was read that was never stored")
)

type state string

const (
	inFlight state = "in flight"
	applied  state = "applied"
	inDoubt  state = "in doubt"
	rejected state = "rejected"
)

// Key is the history of one key, which is absent at first. One goroutine writes it. Other goroutines
// may read it concurrently as long as no write is in doubt.
type Key struct {
	name string

	mu sync.Mutex
	// writes is indexed by Write.number. The first is an applied delete, which stands for the initial absence.
	writes []*Write
	// current is the only applied write that is not superseded.
	current *Write
	// supersessions counts the superseded writes. It orders each supersession and the start of each read.
	supersessions int
	violation     error // The first impossible read
}

// Write is one set or delete of a key. The key's mutex guards state and supersededAt.
type Write struct {
	key      *Key
	number   int
	isDelete bool
	digest   [sha256.Size]byte // Of a set's value

	state        state
	supersededAt int // Key.supersessions after this write was superseded, or 0
}

// NewKey returns the history of a key that does not exist yet.
func NewKey(name string) *Key {
	k := &Key{name: name}
	k.current = &Write{key: k, isDelete: true, state: applied}
	k.writes = []*Write{k.current}
	return k
}

// Name returns the key.
func (k *Key) Name() string { return k.name }

// Violation returns the error of the first impossible read, or nil.
func (k *Key) Violation() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.violation
}

// StartSet records a set before it is sent. It returns the value to send, which is unique and ends
// with padding.
func (k *Key) StartSet(padding []byte) (w *Write, value []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	w = k.startWrite()
	value = fmt.Appendf(nil, "%s/%d/%s", k.name, w.number, padding)
	w.digest = sha256.Sum256(value)
	return w, value
}

// StartDelete records a delete before it is sent.
func (k *Key) StartDelete() *Write {
	k.mu.Lock()
	defer k.mu.Unlock()
	w := k.startWrite()
	w.isDelete = true
	return w
}

func (k *Key) startWrite() *Write {
	w := &Write{key: k, number: len(k.writes), state: inFlight}
	k.writes = append(k.writes, w)
	return w
}

// Acknowledge records that the server has applied the write.
func (w *Write) Acknowledge() {
	w.key.mu.Lock()
	defer w.key.mu.Unlock()
	w.key.apply(w)
}

// Reject records that the server has not applied the write, and never will.
func (w *Write) Reject() { w.fail(rejected) }

// LeaveInDoubt records that the write has failed, but may still take effect.
func (w *Write) LeaveInDoubt() { w.fail(inDoubt) }

// fail keeps the state of a write that a read has already returned.
func (w *Write) fail(outcome state) {
	w.key.mu.Lock()
	defer w.key.mu.Unlock()
	if w.state == inFlight {
		w.state = outcome
	}
}

// String identifies the write within its key.
func (w *Write) String() string {
	if w.isDelete {
		return fmt.Sprint("delete ", w.number)
	}
	return fmt.Sprint("set ", w.number)
}

// RejectInFlight records that the writes in flight can no longer take effect. Call it after a
// standalone server has restarted, and a read has shown which of them it had applied.
func (k *Key) RejectInFlight() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, w := range k.writes {
		if w.state == inFlight {
			w.state = rejected
		}
	}
}

// apply makes w the current write, unless a later write has already superseded it.
func (k *Key) apply(w *Write) {
	if w.supersededAt > 0 {
		return
	}
	if w.isDelete && w.state != inDoubt {
		k.supersedeDeleteInDoubt()
	}
	if w == k.current {
		return
	}
	k.supersede(k.current)
	for _, earlier := range k.writes[:w.number] {
		if earlier.state == inFlight {
			k.supersede(earlier)
		}
	}
	w.state = applied
	k.current = w
}

func (k *Key) supersedeDeleteInDoubt() {
	for _, w := range k.writes {
		if w.isDelete && w.state == inDoubt && w.supersededAt == 0 {
			k.supersede(w)
			return
		}
	}
}

func (k *Key) supersede(w *Write) {
	if w.supersededAt == 0 {
		k.supersessions++
		w.supersededAt = k.supersessions
	}
}

// Read is one read of a key. A read that fails needs no check.
type Read struct {
	key       *Key
	startedAt int // Key.supersessions when the read started
}

// StartRead records a read before it is sent.
func (k *Key) StartRead() Read {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Read{key: k, startedAt: k.supersessions}
}

// CheckValue returns the write that has stored a value, or an error if the read may not return it.
func (r Read) CheckValue(value []byte) (*Write, error) {
	k, digest := r.key, sha256.Sum256(value)
	k.mu.Lock()
	defer k.mu.Unlock()
	i := slices.IndexFunc(k.writes, func(w *Write) bool { return !w.isDelete && w.digest == digest })
	if i < 0 {
		return nil, r.report(ErrNeverWritten, fmt.Sprintf("%.80q", value))
	}
	w := k.writes[i]
	switch {
	case r.mayReturn(w):
		k.apply(w)
		return w, nil
	case w.state == rejected:
		return nil, r.report(ErrNeverWritten, "the rejected "+w.String())
	case k.current.isDelete:
		return nil, r.report(ErrResurrected, w.String())
	}
	return nil, r.report(ErrLostWrite, w.String())
}

// CheckMiss returns an error if the read may not find the key absent.
func (r Read) CheckMiss() error {
	k := r.key
	k.mu.Lock()
	defer k.mu.Unlock()
	i := slices.IndexFunc(k.writes, func(w *Write) bool { return w.isDelete && r.mayReturn(w) })
	if i < 0 {
		return r.report(ErrLostWrite, "a miss")
	}
	k.apply(k.writes[i])
	return nil
}

func (r Read) mayReturn(w *Write) bool {
	wasSuperseded := w.supersededAt > 0 && w.supersededAt <= r.startedAt
	return w.state != rejected && !wasSuperseded
}

// report returns the error for an impossible result, and keeps the key's first one.
func (r Read) report(kind error, got string) error {
	k := r.key
	var possible []string
	for _, w := range k.writes {
		if r.mayReturn(w) {
			possible = append(possible, fmt.Sprintf("%v (%s)", w, w.state))
		}
	}
	err := fmt.Errorf("%w: key %s: got %s, want one of %q", kind, k.name, got, possible)
	if k.violation == nil {
		k.violation = err
	}
	return err
}
