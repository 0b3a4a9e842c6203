package follow

import (
	"errors"
	"fmt"
	"time"

	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/records"
	"unkai/internal/tools/migrate/redis"
)

// maxPendingBytes limits the records that await their outcome.
const maxPendingBytes = 16 << 20

// errKeptPrefix rejects a key of the source. A later run would mistake its copy for another application's key, and
// keep it after the source has deleted it.
var errKeptPrefix = errors.New("it has a prefix of --keep-extra, which must match only other applications' keys")

// ConflictError means that a client has written a followed key in the cluster. The follower has left that write.
type ConflictError struct{ Key []byte }

func (e *ConflictError) Error() string {
	return fmt.Sprintf("a client has changed or deleted %q in Unkai", e.Key)
}

// write is a change of one key that awaits its outcome.
type write struct {
	key     redis.Key    // A nil Record deletes the key
	old     ledger.Entry // The version that it replaces, if any
	content uint64
}

// copyKey makes the cluster's key equal to a state of the source. The write completes in settle.
// isTracked means that the tracker has named the key.
func (f *Follower) copyKey(key *redis.Key, isTracked bool) error {
	if f.pending[string(key.Stored)] != nil || f.pendingBytes > maxPendingBytes {
		if err := f.settle(); err != nil {
			return err
		}
	}
	if key.Record != nil && f.isKept(key.Stored) {
		key.Record, key.Err = nil, errKeptPrefix
	}
	// key.Err means that the key cannot be copied, which noteUncopied records. It then has no Record, so any older copy
	// is deleted. Stored is nil if the cluster cannot have a key of that name at all.
	if err := f.noteUncopied(key); err != nil || key.Stored == nil {
		return err
	}
	w := &write{key: *key}
	record := key.Record
	if record != nil {
		w.content = records.DigestContent(record.Item)
	}
	isUnchanged := record == nil // Applies if the ledger has no entry (CAS 0): there is nothing to delete
	err := f.ledger.Update(key.Stored, func(e *ledger.Entry) {
		w.old = *e
		if e.CAS != 0 {
			isUnchanged = record != nil && e.Content == w.content && e.Expiry == record.Expiry
			e.IsScanned = true
		}
	})
	if err != nil || isUnchanged {
		return err
	}
	isExpiration := record == nil && f.to.Clock().MayHaveExpired(w.old.Expiry)
	if isTracked && !isExpiration {
		f.sourceWrites++
	}
	return f.submit(w)
}

func (f *Follower) submit(w *write) error {
	record := records.Record{Key: w.key.Stored, Delete: true}
	if w.key.Record != nil {
		record = *w.key.Record
	}
	record.ReplacesCAS, record.ReadExpiry, record.HasReadExpiry = w.old.CAS, w.old.Expiry, true
	f.pending[string(record.Key)] = w
	f.pendingBytes += record.Size() + len(w.key.Name)
	f.cfg.Limiter.Wait(record.Size())
	return f.to.Add(&record)
}

// settleAfter is settle for a step that may have failed. After a sourceError, the follower reconnects and continues, so
// the ledger must still learn of the step's writes. Any other error is returned at once.
func (f *Follower) settleAfter(stepErr error) error {
	if stepErr != nil && !errors.As(stepErr, new(sourceError)) {
		return stepErr
	}
	if err := f.settle(); err != nil {
		return err
	}
	return stepErr
}

// settle waits for all pending writes, and records their outcomes in the ledger.
func (f *Follower) settle() error {
	for len(f.pending) > 0 {
		if err := f.to.Flush(); err != nil {
			return err
		}
		f.mu.Lock()
		outcomes := f.outcomes
		f.outcomes = nil
		f.mu.Unlock()
		writes := f.pending
		f.pending, f.pendingBytes = make(map[string]*write, len(writes)), 0
		for i := range outcomes {
			if err := f.recordOutcome(writes[string(outcomes[i].Key)], &outcomes[i]); err != nil {
				return err
			}
		}
	}
	f.updateStatus(func(s *Status) { s.Keys, s.Steps = f.ledger.Len(), s.Steps+1 })
	return nil
}

// recordOutcome may submit another write of the key.
func (f *Follower) recordOutcome(w *write, o *loader.Outcome) error {
	switch o.Kind {
	case loader.Stored:
		// A touch does not change the CAS unique. A write with an unchanged expiration time therefore succeeds, and
		// keeps the time that the client has set. A maximum TTL can also explain a different time.
		keptTouch := w.old.CAS != 0 && w.key.Record.Expiry == w.old.Expiry && o.Expiry != w.old.Expiry
		if keptTouch && !f.to.Namespace(o.Key).HasMaxTTL {
			return &ConflictError{o.Key}
		}
		f.noteShortened(o, w.key.Record.Expiry)
		return f.ledger.Put(o.Key, f.newEntry(o.Key, o.CAS, o.Expiry, w.content))
	case loader.Removed, loader.Expired:
		return f.ledger.Put(o.Key, ledger.Entry{})
	case loader.Absent:
		if w.old.CAS == 0 || !f.mayVanish(&w.old) {
			return &ConflictError{o.Key}
		}
		// The old version has expired or was evicted, so repeat the write as an add.
		w.old = ledger.Entry{}
		return errors.Join(f.ledger.Put(o.Key, w.old), f.submit(w))
	case loader.Rejected:
		if w.key.Record == nil {
			return fmt.Errorf("cannot delete %q in Unkai: %s", o.Key, o.Reason)
		}
		w.key.Record, w.key.Err = nil, errors.New(o.Reason)
		if err := f.noteUncopied(&w.key); err != nil || w.old.CAS == 0 {
			return err
		}
		return f.submit(w) // The older value must not stay
	default:
		return &ConflictError{o.Key}
	}
}

// shortenedKey has the shortest of the TTLs that a namespace has shortened since the latest scan started. Its key is
// nil if there is none.
type shortenedKey struct {
	key []byte
	ttl time.Duration
}

// noteShortened records whether a stored key expires before the source's expiration time.
func (f *Follower) noteShortened(o *loader.Outcome, wanted int64) {
	expiresEarlier := o.Expiry != 0 && (wanted == 0 || o.Expiry < wanted)
	// The loader does not know a namespace that was set after its start. A difference that the clocks cannot explain
	// therefore counts as a limit too.
	isLimited := f.to.Namespace(o.Key).HasMaxTTL || !f.to.HasSameExpiry(o.Key, o.Expiry, wanted)
	if !expiresEarlier || !isLimited {
		return
	}
	if ttl := f.to.Clock().MinTTL(o.Expiry); f.shortened.key == nil || ttl < f.shortened.ttl {
		f.shortened = shortenedKey{o.Key, ttl}
	}
}

func (f *Follower) newEntry(key []byte, cas uint64, expiry int64, content uint64) ledger.Entry {
	return ledger.Entry{
		CAS:       cas,
		Expiry:    expiry,
		Content:   content,
		IsScanned: true,
		IsAudited: true,
		Evictable: f.to.Namespace(key).IsCache,
	}
}

// mayVanish reports whether the cluster itself can have removed a key.
func (f *Follower) mayVanish(e *ledger.Entry) bool {
	return e.Evictable || f.to.Clock().MayHaveExpired(e.Expiry)
}
