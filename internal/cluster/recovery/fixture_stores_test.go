package recovery

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

func newEngine(t *testing.T) store.Engine {
	engine, err := memory.Open(memory.Config{Buckets: numBuckets, LimitBytes: 16 << 20})
	must(t, err)
	t.Cleanup(func() { _ = engine.Close() })
	return engine
}

// put adds a record. The top four bits of the hash select the bucket.
func put(t *testing.T, engine store.Engine, hash uint64, key string, r store.Record) {
	t.Helper()
	w := newWriter(engine)
	w.start(&store.Write{Bucket: kv.Bucket(hash >> 60), Hash: hash, Key: []byte(key), Record: r})
	must(t, w.finish())
}

// ballot returns the nth ballot of seat 1.
func ballot(n uint64) kv.Ballot { return kv.MakeBallot(n*kv.Stride, 1) }

// strongValue returns the record of a write with the nth ballot.
func strongValue(n uint64, epoch kv.Epoch, value string) store.Record {
	b := ballot(n)
	return store.Record{Ballot: b, Promise: b, Epoch: epoch, Item: kv.Item{CAS: uint64(b), Value: []byte(value)}}
}

func tombstone(b kv.Ballot, epoch kv.Epoch) store.Record {
	return store.Record{Ballot: b, Promise: b, Epoch: epoch, Tombstone: true}
}

// causalValue returns an always-writable record that has seen only its own write, which has the nth ballot.
func causalValue(n uint64, epoch kv.Epoch, value string) causal.Record {
	dot := ballot(n)
	item := kv.Item{CAS: uint64(dot), Value: []byte(value)}
	return causal.Record{
		Versions: []causal.Version{{Dot: dot, ValueDot: dot, Epoch: epoch, Item: item}},
		Seen:     causal.Context{Intervals: []causal.Interval{{Seat: 1, First: dot.Counter(), Last: dot.Counter()}}},
	}
}

func encodeCausal(r causal.Record) store.Record {
	record, _ := store.EncodeCausal(&r, nil)
	return record
}

// undecodableRecord returns an always-writable record whose metadata is invalid.
func undecodableRecord() store.Record {
	r := encodeCausal(causalValue(1, 1, "value"))
	r.CausalMeta = append(r.CausalMeta, 0xff, 0xff)
	return r
}

// damagedStore adds unreadable entries to an engine. It is also the Store that opens and rebuilds itself.
type damagedStore struct {
	store.Engine
	t         *testing.T
	corrupt   map[kv.Bucket][]string // The unreadable keys; "" stands for a block
	scanErr   error                  // Ends every scan
	writeErrs []error                // The results of the next writes

	openErr, rebuildErr error
	rebuilt             *damagedStore // The result of Rebuild
}

// newDamagedStore returns a store in whose bucket 0 the given keys are unreadable.
func newDamagedStore(t *testing.T, keys ...string) *damagedStore {
	return &damagedStore{Engine: newEngine(t), t: t, corrupt: map[kv.Bucket][]string{0: keys}}
}

func (s *damagedStore) Open(context.Context) (store.Engine, error) {
	if s.openErr != nil {
		return nil, s.openErr
	}
	return s, nil
}

func (s *damagedStore) Rebuild(context.Context) (store.Engine, error) {
	if s.rebuildErr != nil {
		return nil, s.rebuildErr
	}
	if s.rebuilt == nil {
		s.t.Fatal("the store was rebuilt unnecessarily")
	}
	return s.rebuilt, nil
}

func (s *damagedStore) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return s.addDamage(b, s.Engine.Scan(b))
}

func (s *damagedStore) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return s.addDamage(b, s.Engine.ScanRanges(b, ranges))
}

func (s *damagedStore) addDamage(b kv.Bucket, intact iter.Seq2[store.Entry, error]) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for e, err := range intact {
			if !yield(e, err) {
				return
			}
		}
		for _, key := range slices.Clone(s.corrupt[b]) {
			if !yield(store.Entry{Hash: uint64(b) << 60, Key: []byte(key)}, store.ErrCorrupt) {
				return
			}
		}
		if s.scanErr != nil {
			yield(store.Entry{}, s.scanErr)
		}
	}
}

func (s *damagedStore) Write(w *store.Write) {
	if len(s.writeErrs) > 0 {
		w.Err, s.writeErrs = s.writeErrs[0], s.writeErrs[1:]
		w.Callback.WriteDone(w)
		return
	}
	if w.ReplaceCorrupt {
		i := slices.Index(s.corrupt[w.Bucket], string(w.Key))
		if i < 0 || len(w.Key) == 0 {
			s.t.Fatalf("a write replaces %q, which is not a corrupt key", w.Key)
		}
		s.corrupt[w.Bucket] = slices.Delete(s.corrupt[w.Bucket], i, i+1)
		w.ReplaceCorrupt = false
	}
	s.Engine.Write(w)
}

// faultyStore fails the call at which a countdown reaches 0. Several stores can share the countdown.
type faultyStore struct {
	store.Engine
	countdown *atomic.Int64
}

func (s faultyStore) run(call func() error) error {
	if s.countdown.Add(-1) == 0 {
		return errInjected
	}
	return call()
}

func (s faultyStore) Head(b kv.Bucket, hash uint64, key []byte) (r store.ReadResult, err error) {
	err = s.run(func() error {
		r, err = s.Engine.Head(b, hash, key)
		return err
	})
	return r, err
}

func (s faultyStore) Write(w *store.Write) {
	if w.Err = s.run(func() error { return nil }); w.Err != nil {
		w.Callback.WriteDone(w)
		return
	}
	s.Engine.Write(w)
}

func (s faultyStore) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	if err := s.run(func() error { return nil }); err != nil {
		return func(yield func(store.Entry, error) bool) { yield(store.Entry{}, err) }
	}
	return s.Engine.ScanRanges(b, ranges)
}

func (s faultyStore) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	for i := range requests {
		requests[i].Err = s.run(func() error { return store.PurgeOne(s.Engine, b, requests[i]) })
	}
}

func (s faultyStore) RaiseMinBallot(b kv.Bucket, at kv.Ballot) error {
	return s.run(func() error { return s.Engine.RaiseMinBallot(b, at) })
}

func (s faultyStore) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	return s.run(func() error { return s.Engine.SetWatermark(b, w) })
}
