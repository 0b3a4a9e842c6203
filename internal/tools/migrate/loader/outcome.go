package loader

import (
	"bytes"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/records"
)

// OutcomeKind is what became of a record.
type OutcomeKind int

// The outcomes of a record.
const (
	Stored    OutcomeKind = iota
	Removed               // The key of a Record.Delete does not exist now
	Equal                 // The key exists. With Config.Compares, it has the record's contents
	Different             // The key has other contents, or another version than Record.ReplacesCAS
	Absent                // The key does not exist, although Record.ReplacesCAS needs it; or a dry run would add it
	Expired
	Rejected
)

// Outcome is the final result for one record.
type Outcome struct {
	Key    []byte
	Kind   OutcomeKind
	CAS    uint64 // Of the stored item
	Expiry int64  // Of the stored item; a namespace's maximum TTL can shorten it
	Reason string // Of a rejection
}

// ReasonUnreadable is the Reason for a record that the user may not compare with its key.
const ReasonUnreadable = "the key exists, and comparing it needs the read permission"

// maxConflicts limits the memory for the result of Conflicts.
const maxConflicts = 100_000

// report counts an outcome, and passes it to Config.OnOutcome. It is safe for concurrent use.
func (l *Loader) report(o Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch o.Kind {
	case Stored:
		l.counts.Stored++
	case Removed:
		l.counts.Removed++
	case Equal:
		l.counts.Existing++
	case Different, Absent:
		// An absent key is also not what the record expects, and stays as it is. It therefore counts like a different
		// one, and Counts.Different is a part of Existing.
		l.counts.Existing++
		if l.cfg.Compares {
			l.counts.Different++
		}
		if l.cfg.Compares && len(l.conflicts) < maxConflicts {
			l.conflicts = append(l.conflicts, string(o.Key))
		}
	case Expired:
		l.counts.Expired++
	case Rejected:
		l.counts.Rejected++
	}
	if l.cfg.OnOutcome != nil {
		o.Key = bytes.Clone(o.Key)
		l.cfg.OnOutcome(o)
	}
}

// reportStored counts a record whose write has stored item.
func (l *Loader) reportStored(req *request, item *kv.Item, lostSiblings bool) {
	isShortened := l.Namespace(req.op.Key).HasMaxTTL && item.Expiry != req.op.Expiry
	count := func(n *int64, condition bool) {
		if condition {
			*n++
		}
	}
	l.mu.Lock()
	l.counts.Bytes += int64(req.size)
	count(&l.counts.WithoutSiblings, lostSiblings)
	count(&l.counts.WithoutTerms, req.termsDropped)
	count(&l.counts.WithoutExpiry, req.expiryDropped)
	count(&l.counts.ExpiryShortened, isShortened && item.Exists())
	l.mu.Unlock()
	l.report(Outcome{Key: req.op.Key, Kind: Stored, CAS: item.CAS, Expiry: item.Expiry})
}

// Conflicts returns the keys that Counts.Different counts, up to a limit.
func (l *Loader) Conflicts() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(slices.Values(l.conflicts))
}

// expiryTolerance covers the error of measuring two clocks, and memcached's whole seconds.
const expiryTolerance = (clockPrecision + 1) * time.Second

// HasSameExpiry reports whether a key that expires at stored can be a copy of a value that expires at wanted.
func (l *Loader) HasSameExpiry(key []byte, stored, wanted int64) bool {
	wanted = toWritableExpiry(wanted)
	switch {
	case l.Namespace(key).HasMaxTTL && stored != 0 && (wanted == 0 || stored < wanted):
		return true
	case stored == 0 || wanted == 0:
		return stored == wanted
	}
	return max(stored-wanted, wanted-stored) <= expiryTolerance.Milliseconds()
}

// isSameAs reports whether a read of a key has found what the request would write.
func (l *Loader) isSameAs(req *request, read *kv.Result) bool {
	op := &req.op
	first := records.Record{Value: op.Value, Flags: op.Flags, Expiry: op.Expiry, Stale: op.Stale}
	// The read has returned raw values, which include their index terms. Kept means that op.Value is raw too.
	// Otherwise it is a plain value, and must be converted. op.Beside has the siblings that the request would write.
	if !op.Kept {
		first.SetPlainValue(op.Value)
	}
	stored := slices.Concat([]kv.Item{read.Item}, read.Siblings)
	digests := make([]uint64, len(stored))
	for i := range stored {
		digests[i] = records.DigestContent(stored[i])
	}
	for _, want := range slices.Concat([]kv.Item{first.Item}, op.Beside) {
		i := slices.Index(digests, records.DigestContent(want))
		if i < 0 || !l.HasSameExpiry(op.Key, stored[i].Expiry, want.Expiry) {
			return false
		}
		stored, digests = slices.Delete(stored, i, i+1), slices.Delete(digests, i, i+1)
	}
	return len(stored) == 0
}
