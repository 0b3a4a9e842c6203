package replica

import (
	"errors"
	"iter"
	"math"
	"slices"
	"testing"
	"testing/synctest"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// unsynced reports every record as not yet durable.
type unsynced struct{ store.Engine }

func (e unsynced) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	f.Unsynced = true
	return f, dst, err
}

// Fetch returns the complete record even if it is unsynced, without the buffer's earlier contents.
func TestFetchUnsyncedRecord(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top = alwaysWritable(t, top)
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	r := New(unsynced{e}, 1, func() *topology.View { return &top.View })
	hash := top.Space().Hash([]byte("key"))
	b := top.Space().Bucket(hash)
	d := kv.MakeBallot(5, 1)
	call := func() *Call {
		return &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Buf: []byte("before"), Causal: new(CausalArgs), Done: ignoreDone{}}
	}
	c := call()
	c.Causal.Mutate = func(causal.Record) (causal.Record, bool) {
		v := causal.Version{Dot: d, ValueDot: d, Epoch: 1, Item: kv.Item{Value: []byte("value"), CAS: uint64(d)}}
		return causal.Record{Versions: []causal.Version{v}, Seen: causal.Context{Intervals: []causal.Interval{{Seat: 1, First: 5, Last: 5}}}}, true
	}
	r.Update(c)
	c = call()
	r.Fetch(c)
	decoded, err := store.DecodeCausal(&c.Found.Record)
	if err != nil || string(decoded.Siblings(nil, causal.Flush{})[0].Value) != "value" {
		t.Errorf("%+v, %v", decoded, err)
	}
}

// alwaysWritable makes the keys with prefix "k" always-writable.
func alwaysWritable(t *testing.T, top topology.Topology) topology.Topology {
	t.Helper()
	top.Namespaces = []topology.Namespace{{Prefix: []byte("k"), R: 1, W: 1}}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return top
}

// A delayed record can hold a new version together with one that was deleted and purged.
func TestLateMergeDoesNotResurrectDeletes(t *testing.T) {
	top := alwaysWritable(t, topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}))
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	r := New(e, 1, func() *topology.View { return &top.View })
	hash := top.Space().Hash([]byte("key"))
	b := top.Space().Bucket(hash)
	if err := r.SetWatermark(b, kv.Watermark{Counter: 10, Seat: 9}); err != nil {
		t.Fatal(err)
	}
	var late causal.Record
	for _, n := range []uint64{5, 15} {
		d := kv.MakeBallot(n, kv.Seat(n))
		v := causal.Version{Dot: d, ValueDot: d, Epoch: top.Route(b).Epoch, Item: kv.Item{Value: []byte{byte(n)}, CAS: uint64(d)}}
		late = causal.Merge(late, causal.Record{Versions: []causal.Version{v}, Seen: causal.Context{Intervals: []causal.Interval{{Seat: kv.Seat(n), First: n, Last: n}}}})
	}
	rec, _ := store.EncodeCausal(&late, nil)
	c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Causal: &CausalArgs{Record: rec}, Done: ignoreDone{}}
	r.Merge(c)
	decoded, err := store.DecodeCausal(&c.Causal.Record)
	if all := decoded.Siblings(nil, causal.Flush{}); err != nil || c.Status != OK || len(all) != 1 || all[0].Value[0] != 15 {
		t.Errorf("%v %v: %+v, %v", c.Status, c.Err, all, err)
	}
}

// corruptScanEngine reports one key as corrupt during scans.
type corruptScanEngine struct {
	store.Engine
	key string
}

func (e corruptScanEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return e.ScanRanges(b, []store.HashRange{{Last: math.MaxUint64}})
}

func (e corruptScanEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for entry, err := range e.Engine.ScanRanges(b, ranges) {
			if string(entry.Key) == e.key {
				entry.Record, err = store.Record{}, store.ErrCorrupt
			}
			if !yield(entry, err) {
				return
			}
		}
	}
}

func (e corruptScanEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// If the scan stopped at a corrupt record, the bucket could never be dropped and its node could
// never leave.
func TestScanSkipsCorruptRecords(t *testing.T) {
	top := alwaysWritable(t, topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}))
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	r := New(corruptScanEngine{e, "k1"}, 1, func() *topology.View { return &top.View })
	for i := range uint64(3) {
		key := []byte{'k', byte('0' + i)}
		d := kv.MakeBallot(5+i, 1)
		hash := top.Space().Hash(key)
		b := top.Space().Bucket(hash)
		c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: key, Causal: new(CausalArgs), Done: ignoreDone{}}
		c.Causal.Mutate = func(causal.Record) (causal.Record, bool) {
			v := causal.Version{Dot: d, ValueDot: d, Epoch: 1, Item: kv.Item{Value: key, CAS: uint64(d)}}
			return causal.Record{Versions: []causal.Version{v}, Seen: causal.Context{Intervals: []causal.Interval{{Seat: 1, First: 5 + i, Last: 5 + i}}}}, true
		}
		r.Update(c)
	}
	var seen []string
	for b := range top.Buckets {
		if err := r.Scan(kv.Bucket(b), ScanOptions{OnCorrupt: SkipCorrupt}, func(e *store.Entry, _ bool) bool { seen = append(seen, string(e.Key)); return true }); err != nil {
			t.Fatal(err)
		}
	}
	if slices.Sort(seen); !slices.Equal(seen, []string{"k0", "k2"}) {
		t.Errorf("seen %q", seen)
	}
}

// A merge that arrives too late is rejected, and one that a purge has made obsolete stores nothing.
func TestMergeRespectsWatermarks(t *testing.T) {
	watermark := kv.Watermark{Counter: 10, Seat: 1}
	promise := func(f *fixture) {
		f.PromiseWatermark(testBucket, watermark)
		f.PromiseWatermark(testBucket, kv.Watermark{Counter: 1, Seat: 1}) // Never lowers it
	}
	promiseInHints := func(f *fixture) { f.becomeHintStore(1); promise(f) }
	set := func(f *fixture) { f.must(f.SetWatermark(testBucket, watermark)) }
	for name, test := range map[string]struct {
		prepare  func(*fixture)
		reason   causal.MergeReason
		compared kv.Watermark
		want     Status
		stored   string
	}{
		"write below a promise":    {promise, causal.MergeWrite, kv.Watermark{}, Rejected, "@0"},
		"handoff below a promise":  {promise, causal.MergeHandoff, kv.Watermark{}, OK, oldState},
		"hint below a promise":     {promiseInHints, causal.MergeHandoff, watermark, Rejected, "@0"},
		"handoff of a purged key":  {set, causal.MergeHandoff, kv.Watermark{}, OK, "@0"},
		"outdated comparison":      {set, causal.MergeRepair, kv.Watermark{}, Rejected, "@0"},
		"repair":                   {set, causal.MergeRepair, watermark, OK, oldState},
		"repair of a flushed item": {func(f *fixture) { set(f); f.flush() }, causal.MergeRepair, watermark, OK, "@0"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			test.prepare(f)
			c := f.mergeCall("e", causalWrite(1, 5, "old"), test.reason)
			c.Causal.Watermark = test.compared
			if !f.Merge(c) || c.Status != test.want {
				t.Errorf("got status %d and error %v, want status %d", c.Status, c.Err, test.want)
			}
			f.expectStored("e", test.stored)
			f.check()
		})
	}
}

func TestMergeRejectsInvalidCausalMetadata(t *testing.T) {
	for _, valueOf := range []Version{{}, {ballot(5), baseEpoch}} {
		f := newFixture(t)
		f.merge("e", causalWrite(1, 5, "old"))
		c := f.mergeCall("e", causalTouch(9, "old"), causal.MergeWrite)
		c.Causal.Record.CausalMeta, c.ValueOf = []byte{0xff}, valueOf
		f.expect(c, f.Merge(c), Rejected, store.ErrCorrupt)
		f.expectStored("e", oldState)
	}
}

// An update that changes nothing still replaces a corrupt record with what the other replicas have, if anything.
func TestUnchangedUpdateRestoresCorruptRecord(t *testing.T) {
	for want, fetched := range map[string]causal.Record{"new@9": causalWrite(1, 9, "new"), oldState: {}} {
		f := newFixture(t)
		f.merge("e", causalWrite(1, 5, "old"))
		f.record("e").damage = corruptRecord
		c := f.call("e")
		c.Causal = &CausalArgs{ReplaceCorrupt: true}
		c.Causal.Mutate = func(causal.Record) (causal.Record, bool) { return fetched, false }
		f.expect(c, f.Update(c), OK, nil)
		f.expectStored("e", want)
		if !c.Causal.WasCorrupt {
			t.Error("the update does not report the corruption")
		}
	}
}

// A handoff that the store has rejected is not in doubt, whatever happens to the fsync.
func TestRejectedHandoffIgnoresFsyncError(t *testing.T) {
	f := newFixture(t)
	f.store.delaysSync = true
	c := f.mergeCall("e", causalWrite(1, 5, "old"), causal.MergeHandoff)
	if f.Merge(c) {
		t.Fatal("the handoff completed before the fsync")
	}
	f.store.syncNext(store.ErrClosed)
	f.store.syncNext(store.ErrFailed)
	f.expect(c, f.completed.Load() == 1, Failed, store.ErrClosed)
}

// Only a stored watermark makes tombstones purgeable, so only that wakes the sweeper.
func TestSetWatermarkSchedulesPurge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for _, storeErr := range []error{errDisk, nil} {
			f.store.fail("SetWatermark", storeErr)
			err := f.SetWatermark(testBucket, kv.Watermark{Counter: 10, Seat: 1})
			if isDue := f.isSweepDue(); !errors.Is(err, storeErr) || isDue != (err == nil) {
				t.Errorf("got %v, want %v; a sweep is due: %t", err, storeErr, isDue)
			}
		}
	})
}
