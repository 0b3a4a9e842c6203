package backup

import "unkai/internal/core/kv"

// receiver gets the result of a request in hash order, and each hash at most once.
type receiver interface {
	// replace reports that keys are all keys in a range. Either keys is empty, or the range is a single hash.
	replace(hashes Range, keys []*kv.Listed) error
	WriteGap(*Gap) error
}

// assembler joins the responses to one request. A response may break off anywhere, so the assembler passes on a
// hash only once the response has moved beyond it. The keys of a hash tag share a hash, and therefore always come
// from one state of their group. Its errors are permanent.
//
// A hash is settled once the receiver has its keys, or once it is known to have none or to be unchanged. A retry
// resumes at the first hash that is not settled.
type assembler struct {
	to   receiver
	next uint64 // The lowest hash that is not settled, unless isDone
	last uint64
	// isDone means that all hashes are settled. The last hash has no successor that next could hold.
	isDone bool

	// These fields describe the current response.
	keyRange *Range       // Its latest range
	pending  []*kv.Listed // Its latest keys, which have one hash
}

// startResponse drops what a failed response has left unsettled.
func (a *assembler) startResponse() { a.keyRange, a.pending = nil, nil }

func (a *assembler) addRange(r Range) error {
	err := a.settleBelow(r.First)
	a.keyRange = &r
	return err
}

// addKey ignores a key that is already settled. A node repeats keys when it lists a range again.
func (a *assembler) addKey(k *kv.Listed) error {
	if len(a.pending) == 0 || a.pending[0].Hash != k.Hash {
		if err := a.settleBelow(k.Hash); err != nil {
			return err
		}
	}
	if !a.isDone && k.Hash == a.next {
		a.pending = append(a.pending, k)
	}
	return nil
}

// settleBelow settles the pending keys and all hashes below end.
func (a *assembler) settleBelow(end uint64) error {
	if err := a.settlePending(); err != nil || end == 0 {
		return err
	}
	return a.settleEmpty(end - 1)
}

// finish settles all remaining hashes, after a complete response.
func (a *assembler) finish() error {
	if err := a.settlePending(); err != nil {
		return err
	}
	return a.settleEmpty(a.last)
}

func (a *assembler) settlePending() error {
	if len(a.pending) == 0 {
		return nil
	}
	keys, hash := a.pending, a.next
	a.pending = nil
	a.skipTo(hash)
	return asPermanent(a.to.replace(Range{hash, hash}, keys))
}

// settleEmpty settles the hashes up to last, for which the response has no keys. Those within its range have no
// keys in the cluster. The others are unchanged.
func (a *assembler) settleEmpty(last uint64) error {
	if a.isDone {
		return nil
	}
	empty := Range{a.next, min(last, a.last)}
	a.skipTo(last)
	if a.keyRange == nil {
		return nil
	}
	empty = Range{max(empty.First, a.keyRange.First), min(empty.Last, a.keyRange.Last)}
	if empty.First > empty.Last { // Also if last was already settled
		return nil
	}
	return asPermanent(a.to.replace(empty, nil))
}

// skipTo marks the hashes up to last as settled.
func (a *assembler) skipTo(last uint64) {
	if last >= a.last {
		a.next, a.isDone = a.last, true
	} else {
		a.next = max(a.next, last+1)
	}
}

func asPermanent(err error) error {
	if err != nil {
		return PermanentError{err}
	}
	return nil
}
