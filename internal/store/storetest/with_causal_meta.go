package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Engines store records with causal metadata differently, so this file lets the conformance suite run a second time
// on them.

// WithCausalMeta wraps an engine so that every accepted record is stored with causal metadata,
// hidden from the caller. The whole suite then exercises such records.
func WithCausalMeta(open OpenFunc) OpenFunc {
	return func(t *testing.T, opts Options) store.Engine { return causalEngine{open(t, opts)} }
}

type causalEngine struct{ store.Engine }

// suffixLen is the number of bytes appended to a record's own causal metadata.
const suffixLen = 40

// promiseMask is XORed into stored promises. This reverses their order, which must not matter for a
// record with causal metadata.
const promiseMask = math.MaxUint64

func metaSuffix(key []byte, b kv.Ballot) []byte {
	return fmt.Appendf(nil, "%0*x", suffixLen, hashOf(key)^uint64(b))
}

// addSuffix appends the hidden metadata. It leaves bare promises and invalid records unchanged.
func addSuffix(key []byte, r store.Record) store.Record {
	if r.Ballot != 0 && r.Validate() == nil {
		r.Promise ^= promiseMask
		r.CausalMeta = append(bytes.Clone(r.CausalMeta), metaSuffix(key, r.Ballot)...)
	}
	return r
}

// stripSuffix verifies and removes the hidden metadata.
func stripSuffix(key []byte, r *store.Record) error {
	if r.Ballot == 0 {
		return nil
	}
	originalLen := len(r.CausalMeta) - suffixLen
	if originalLen < 0 || !bytes.Equal(r.CausalMeta[originalLen:], metaSuffix(key, r.Ballot)) {
		return fmt.Errorf("key %s has the causal metadata %s", quoteBytes(key), quoteBytes(r.CausalMeta))
	}
	r.Promise ^= promiseMask
	if r.CausalMeta = r.CausalMeta[:originalLen:originalLen]; originalLen == 0 {
		r.CausalMeta = nil
	}
	return nil
}

// Get implements store.Engine.
func (e causalEngine) Get(
	b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime,
) (store.ReadResult, []byte, error) {
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	if err == nil && f.Record.Ballot != 0 {
		err = stripSuffix(key, &f.Record)
		f.CausalMetaLen -= suffixLen
		dst = dst[:len(dst)-suffixLen]
	}
	return f, dst, err
}

// Head implements store.Engine.
func (e causalEngine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	f, err := e.Engine.Head(b, hash, key)
	if f.Record.Ballot != 0 {
		f.Record.Promise ^= promiseMask
		f.CausalMetaLen -= suffixLen
	}
	return f, err
}

// wrappedWrite is the write sent to the engine in place of original.
type wrappedWrite struct {
	store.Write
	original *store.Write
}

// WriteDone completes the original write.
func (d *wrappedWrite) WriteDone(w *store.Write) {
	d.original.Err = w.Err
	d.original.Callback.WriteDone(d.original)
}

// Write implements store.Engine.
func (e causalEngine) Write(w *store.Write) {
	d := &wrappedWrite{*w, w}
	d.Callback, d.Record = d, addSuffix(w.Key, w.Record)
	if w.ExpectedBallot != 0 {
		d.ExpectedPromise ^= promiseMask
	}
	e.Engine.Write(&d.Write)
}

// WriteNew implements store.Engine.
func (e causalEngine) WriteNew(b kv.Bucket, es []store.Entry, skipped []int, w *store.Write) []int {
	all := make([]store.Entry, len(es))
	for i, x := range es {
		all[i] = store.Entry{Hash: x.Hash, Key: x.Key, Record: addSuffix(x.Key, x.Record)}
	}
	return e.Engine.WriteNew(b, all, skipped, w)
}

func stripSuffixes(all iter.Seq2[store.Entry, error]) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for x, err := range all {
			if err == nil {
				err = stripSuffix(x.Key, &x.Record)
			}
			if !yield(x, err) {
				return
			}
		}
	}
}

// Scan implements store.Engine.
func (e causalEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return stripSuffixes(e.Engine.Scan(b))
}

// ScanRanges scans the given hash ranges of the wrapped engine.
func (e causalEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return stripSuffixes(e.Engine.ScanRanges(b, ranges))
}

type causalSnapshot struct{ store.Snapshot }

// All implements store.Snapshot.
func (s causalSnapshot) All() iter.Seq2[store.Entry, error] { return stripSuffixes(s.Snapshot.All()) }

// Snapshot implements store.Engine.
func (e causalEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	s, err := e.Engine.Snapshot(b)
	return causalSnapshot{s}, err
}

// purgeStrong raises the minimum ballot separately, because PurgeEventual
// does not.
func (e causalEngine) purgeStrong(b kv.Bucket, hash uint64, key []byte, at kv.Ballot) error {
	f, err := e.Head(b, hash, key)
	switch {
	case err != nil || f.Record.Ballot == 0:
		return errors.Join(err, Purge(e.Engine, b, hash, key, at))
	case f.Record.Ballot != at || f.CausalMetaLen > 0:
		return store.ErrConflict
	}
	if err := PurgeEventual(e.Engine, b, hash, key, at, f.Record.Promise^promiseMask); err != nil {
		return err
	}
	return e.RaiseMinBallot(b, f.Record.Promise)
}

func (e causalEngine) purgeEventual(b kv.Bucket, hash uint64, key []byte, at, promised kv.Ballot) error {
	f, err := e.Head(b, hash, key)
	if err != nil || f.CausalMetaLen == 0 {
		return errors.Join(err, store.ErrConflict)
	}
	return PurgeEventual(e.Engine, b, hash, key, at, promised^promiseMask)
}

// Stats implements store.Engine.
func (e causalEngine) Stats() store.Stats {
	s := e.Engine.Stats()
	s.Bytes -= s.Items * suffixLen
	return s
}

// ScanHeads implements store.Engine.
func (e causalEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// PeekHeads implements store.Engine.
func (e causalEngine) PeekHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// PurgeAll implements store.Engine.
func (e causalEngine) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	for i := range requests {
		if r := &requests[i]; r.Digest != 0 {
			r.Err = e.purgeEventual(b, r.Hash, r.Key, r.Ballot, r.Digest)
		} else {
			r.Err = e.purgeStrong(b, r.Hash, r.Key, r.Ballot)
		}
	}
}
