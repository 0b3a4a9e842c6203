package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math"
	"testing"

	"unkai"
	"unkai/internal/store"
)

// WithCausalMeta has an engine keep a tail with every record that was accepted, of which those
// who use it know nothing: so the suite tests records with tails as it tests all others.
func WithCausalMeta(open OpenFunc) OpenFunc {
	return func(t *testing.T, opts Options) store.Engine { return withTails{open(t, opts)} }
}

type withTails struct{ store.Engine }

// ownTail is how long these tails are; they stand behind the record's own, if it has one.
const ownTail = 40

// veil makes a promise some number, and that the promise again. What may come before any
// ballot must not matter, so it turns their order round.
const veil = math.MaxUint64

func ownTailOf(key []byte, b unkai.Ballot) []byte {
	return fmt.Appendf(nil, "%0*x", ownTail, hashOf(key)^uint64(b))
}

// dress gives a record its tail. One that cannot be stays as it is.
func dress(key []byte, r store.Record) store.Record {
	if r.Ballot != 0 && r.Validate() == nil {
		r.Promise ^= veil
		r.CausalMeta = append(bytes.Clone(r.CausalMeta), ownTailOf(key, r.Ballot)...)
	}
	return r
}

// undress takes the tail off, and refuses another one.
func undress(key []byte, r *store.Record) error {
	if r.Ballot == 0 {
		return nil
	}
	own := len(r.CausalMeta) - ownTail
	if own < 0 || !bytes.Equal(r.CausalMeta[own:], ownTailOf(key, r.Ballot)) {
		return fmt.Errorf("key %s has the tail %s", show(key), show(r.CausalMeta))
	}
	r.Promise ^= veil
	if r.CausalMeta = r.CausalMeta[:own:own]; own == 0 {
		r.CausalMeta = nil
	}
	return nil
}

// Get implements store.Engine.
func (e withTails) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	if err == nil && f.Record.Ballot != 0 {
		err = undress(key, &f.Record)
		f.CausalMetaLen -= ownTail
		dst = dst[:len(dst)-ownTail]
	}
	return f, dst, err
}

// Head implements store.Engine.
func (e withTails) Head(b unkai.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	f, err := e.Engine.Head(b, hash, key)
	if f.Record.Ballot != 0 {
		f.Record.Promise ^= veil
		f.CausalMetaLen -= ownTail
	}
	return f, err
}

// dressed is a write on its way, for another.
type dressed struct {
	store.Write
	of *store.Write
}

// WriteDone implements store.Done.
func (d *dressed) WriteDone(w *store.Write) {
	d.of.Err = w.Err
	d.of.Callback.WriteDone(d.of)
}

// Write implements store.Engine.
func (e withTails) Write(w *store.Write) {
	d := &dressed{*w, w}
	d.Callback, d.Record = d, dress(w.Key, w.Record)
	if w.ExpectedBallot != 0 {
		d.ExpectedPromise ^= veil
	}
	e.Engine.Write(&d.Write)
}

// WriteNew implements store.Bulk.
func (e withTails) WriteNew(b unkai.Bucket, es []store.Entry, left []int, w *store.Write) []int {
	all := make([]store.Entry, len(es))
	for i, x := range es {
		all[i] = store.Entry{Hash: x.Hash, Key: x.Key, Record: dress(x.Key, x.Record)}
	}
	return store.WriteNew(e.Engine, b, all, left, w)
}

func undressed(all iter.Seq2[store.Entry, error]) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for x, err := range all {
			if err == nil {
				err = undress(x.Key, &x.Record)
			}
			if !yield(x, err) {
				return
			}
		}
	}
}

// Scan implements store.Engine.
func (e withTails) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return undressed(e.Engine.Scan(b))
}

// ScanRanges implements store.Ranged.
func (e withTails) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return undressed(store.ScanRanges(e.Engine, b, ranges))
}

type undressedSnapshot struct{ store.Snapshot }

// All implements store.Snapshot.
func (s undressedSnapshot) All() iter.Seq2[store.Entry, error] { return undressed(s.Snapshot.All()) }

// Snapshot implements store.Engine.
func (e withTails) Snapshot(b unkai.Bucket) (store.Snapshot, error) {
	s, err := e.Engine.Snapshot(b)
	return undressedSnapshot{s}, err
}

// Purge implements store.Engine: what goes with a tail leaves the floor alone, and so
// that is raised apart.
func (e withTails) Purge(b unkai.Bucket, hash uint64, key []byte, at unkai.Ballot) error {
	f, err := e.Head(b, hash, key)
	switch {
	case err != nil || f.Record.Ballot == 0:
		return errors.Join(err, e.Engine.Purge(b, hash, key, at))
	case f.Record.Ballot != at || f.CausalMetaLen > 0:
		return store.ErrConflict
	}
	if err := e.Engine.PurgeEventual(b, hash, key, at, f.Record.Promise^veil); err != nil {
		return err
	}
	return e.RaiseMinBallot(b, f.Record.Promise)
}

// PurgeEventual implements store.Engine.
func (e withTails) PurgeEventual(b unkai.Bucket, hash uint64, key []byte, at, promised unkai.Ballot) error {
	f, err := e.Head(b, hash, key)
	if err != nil || f.CausalMetaLen == 0 {
		return errors.Join(err, store.ErrConflict)
	}
	return e.Engine.PurgeEventual(b, hash, key, at, promised^veil)
}

// Stats implements store.Engine.
func (e withTails) Stats() store.Stats {
	s := e.Engine.Stats()
	s.Bytes -= s.Items * ownTail
	return s
}
