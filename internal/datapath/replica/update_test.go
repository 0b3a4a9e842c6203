package replica

import (
	"iter"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// unsynced has every record look as if it was not durable yet.
type unsynced struct{ store.Engine }

func (e unsynced) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	f.Unsynced = true
	return f, dst, err
}

// What another node is told of a key is the whole record, also when that is not durable yet, and
// nothing of what the buffer had before.
func TestFetchWhatIsNotDurable(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top = alwaysWritable(t, top)
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	r := New(unsynced{e}, 1, func() *topology.Topology { return &top })
	hash := top.Space().Hash([]byte("key"))
	b := top.Space().Bucket(hash)
	d := unkai.MakeBallot(5, 1)
	call := func() *Call {
		return &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Buf: []byte("before"), Causal: new(CausalArgs), Done: nobody{}}
	}
	c := call()
	c.Causal.Mutate = func(causal.Record) (causal.Record, bool) {
		v := causal.Version{Dot: d, ValueDot: d, Epoch: 1, Item: unkai.Item{Value: []byte("value"), CAS: uint64(d)}}
		return causal.Record{Versions: []causal.Version{v}, Seen: causal.Context{Intervals: []causal.Interval{{Seat: 1, First: 5, Last: 5}}}}, true
	}
	r.Update(c)
	c = call()
	r.Fetch(c)
	known, err := DecodeCausal(&c.Found.Record)
	if err != nil || string(known.Winner(0).Value) != "value" {
		t.Errorf("%+v, %v", known, err)
	}
}

// alwaysWritable has the keys that begin with k be so.
func alwaysWritable(t *testing.T, top topology.Topology) topology.Topology {
	t.Helper()
	top.RaisedLevel, top.Namespaces = topology.MaxFeatureLevel, []topology.Namespace{{Prefix: []byte("k"), R: 1, W: 1}}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return top
}

// A copy that comes late may have something new, and beside it what was deleted and forgotten.
func TestLateCopiesReviveNothing(t *testing.T) {
	top := alwaysWritable(t, topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}))
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	r := New(e, 1, func() *topology.Topology { return &top })
	hash := top.Space().Hash([]byte("key"))
	b := top.Space().Bucket(hash)
	if err := r.SetWatermark(b, unkai.Watermark{Counter: 10, Seat: 9}); err != nil {
		t.Fatal(err)
	}
	var late causal.Record
	for _, n := range []uint64{5, 15} {
		d := unkai.MakeBallot(n, unkai.Seat(n))
		v := causal.Version{Dot: d, ValueDot: d, Epoch: top.Route(b).Epoch, Item: unkai.Item{Value: []byte{byte(n)}, CAS: uint64(d)}}
		late = causal.Merge(late, causal.Record{Versions: []causal.Version{v}, Seen: causal.Context{Intervals: []causal.Interval{{Seat: unkai.Seat(n), First: n, Last: n}}}})
	}
	rec, _ := EncodeCausal(&late, nil)
	c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: []byte("key"), Causal: &CausalArgs{Record: rec}, Done: nobody{}}
	r.Merge(c)
	known, err := DecodeCausal(&c.Causal.Record)
	if all := known.Siblings(nil, 0); err != nil || c.Status != OK || len(all) != 1 || all[0].Value[0] != 15 {
		t.Errorf("%v %v: %+v, %v", c.Status, c.Err, all, err)
	}
}

// tornScan is an engine in which one record is damaged when a bucket is gone through.
type tornScan struct {
	store.Engine
	key string
}

func (e tornScan) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for each, err := range e.Engine.Scan(b) {
			if string(each.Key) == e.key {
				each.Record, err = store.Record{}, store.ErrCorrupt
			}
			if !yield(each, err) {
				return
			}
		}
	}
}

// What others must be given before a bucket is forgotten does not end at a damaged record: that
// would keep the bucket, and with it a node that shall leave, for ever.
func TestDamageHoldsNothingBack(t *testing.T) {
	top := alwaysWritable(t, topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}))
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	r := New(tornScan{e, "k1"}, 1, func() *topology.Topology { return &top })
	for i := range uint64(3) {
		key := []byte{'k', byte('0' + i)}
		d := unkai.MakeBallot(5+i, 1)
		hash := top.Space().Hash(key)
		b := top.Space().Bucket(hash)
		c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: key, Causal: new(CausalArgs), Done: nobody{}}
		c.Causal.Mutate = func(causal.Record) (causal.Record, bool) {
			v := causal.Version{Dot: d, ValueDot: d, Epoch: 1, Item: unkai.Item{Value: key, CAS: uint64(d)}}
			return causal.Record{Versions: []causal.Version{v}, Seen: causal.Context{Intervals: []causal.Interval{{Seat: 1, First: 5 + i, Last: 5 + i}}}}, true
		}
		r.Update(c)
	}
	var seen []string
	for b := range top.Buckets {
		if err := r.ScanEventual(unkai.Bucket(b), func(e *store.Entry) bool { seen = append(seen, string(e.Key)); return true }); err != nil {
			t.Fatal(err)
		}
	}
	if slices.Sort(seen); !slices.Equal(seen, []string{"k0", "k2"}) {
		t.Errorf("seen %q", seen)
	}
}
