package indexes_test

import (
	"context"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/nodetest"
	"unkai/internal/query/indexes"
	"unkai/internal/store"
)

type file []byte

func (f *file) Load() ([]byte, error) {
	if *f == nil {
		return nil, fs.ErrNotExist
	}
	return *f, nil
}

func (f *file) Save(b []byte) error {
	*f = b
	return nil
}

// hurt is an engine whose terms are damaged until they are dropped.
type hurt struct {
	store.Engine
	damaged bool
	full    bool // nothing can be dropped or removed
	busy    bool // all is written again whenever it is to be removed
	read    int  // how often it was asked for candidates
	durable bool // all that was applied was, when it was asked for them first
	waited  bool // for that
	sought  int  // hashes that were looked up one by one
}

func (h *hurt) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	for _, r := range ranges {
		if r.First == r.Last {
			h.sought++
		}
	}
	return store.ScanRanges(h.Engine, b, ranges)
}

func (h *hurt) Barrier(w *store.Write) {
	h.waited = true
	h.Engine.Barrier(w)
}

func (h *hurt) RemoveTerms(gone []store.Candidate) ([]store.Candidate, error) {
	if h.full {
		return nil, store.ErrFull
	}
	if h.busy {
		return gone, nil
	}
	return h.Engine.RemoveTerms(gone)
}

func (h *hurt) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	if h.read++; h.read == 1 {
		h.durable = h.waited
	}
	if h.damaged {
		return func(yield func(store.Candidate, error) bool) { yield(store.Candidate{}, store.ErrCorrupt) }
	}
	return h.Engine.ScanCandidates(from, last)
}

func (h *hurt) DropIndex(index uint32) error {
	if h.full {
		return store.ErrFull
	}
	h.damaged = false
	return h.Engine.DropIndex(index)
}

type one struct {
	*nodetest.Cluster
	t      *testing.T
	engine *hurt
	file   file
	keeper *indexes.Maintainer
	behind bool // another replica may hold earlier records
	paced  int  // how often the keeper has made way for others
	paid   int  // for how many bytes
}

func begin(t *testing.T) *one {
	o := &one{t: t}
	o.Cluster = nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		o.engine = &hurt{Engine: e}
		return o.engine
	})
	top, err := o.Topology.Load().RaiseFeatureLevel(topology.MaxFeatureLevel)
	if err != nil {
		t.Fatal(err)
	}
	o.SetTopology(t, top)
	o.open(false)
	return o
}

const seek = 1 << 20

// open has another process keep the indexes.
func (o *one) open(loose bool) {
	n := o.Nodes[0]
	may := func(ctx context.Context, b unkai.Bucket, gone []replica.Tombstone) []replica.PurgeBlocker {
		if o.behind {
			return slices.Repeat([]replica.PurgeBlocker{{Reason: replica.BlockedByStaleReplica}}, len(gone))
		}
		return n.CanPurge(ctx, b, gone)
	}
	pace := func(ctx context.Context, bytes int) error {
		o.paced++
		o.paid += bytes
		return n.WaitForThrottle(ctx, bytes)
	}
	o.keeper = indexes.Open(indexes.Config{Engine: o.engine, Topology: o.Topology.Load, StateFile: &o.file, RelaxedSync: loose, WaitForThrottle: pace, SeekCost: seek, CanPurge: may, Log: n.Log})
}

func (o *one) index(change func(t *topology.Topology) (topology.Topology, error)) {
	o.t.Helper()
	top, err := change(o.Topology.Load())
	if err != nil {
		o.t.Fatal(err)
	}
	o.SetTopology(o.t, top)
}

func add(t *topology.Topology) (topology.Topology, error) { return t.AddIndex(nil, "user") }

func (o *one) build() {
	o.t.Helper()
	for done := false; !done; {
		var err error
		if done, err = o.keeper.Step(o.t.Context()); err != nil {
			o.t.Fatal(err)
		}
	}
}

// entries is how many an index has.
func (o *one) entries(number uint32) (n int) {
	o.t.Helper()
	first, last := store.TermBounds(number)
	for _, err := range o.engine.Engine.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			o.t.Fatal(err)
		}
		n++
	}
	return n
}

// What was there before an index is in it once that is built, what was replaced goes when it is tidied,
// and all of it when the index is removed. One like it is built anew.
func TestIndexesFollowTheTopology(t *testing.T) {
	o := begin(t)
	for i := range 20 {
		o.Accept(t, o.Nodes[0], fmt.Sprint("k", i), `{"user":"joe"}`, 1<<20)
	}
	o.index(add)
	if o.keeper.IsBuilt(1) {
		t.Error("it is built before anything was done")
	}
	o.build()
	for i := range 5 {
		o.Accept(t, o.Nodes[0], fmt.Sprint("k", i), `{"user":"ann"}`, 1<<30)
	}
	if n := o.entries(1); !o.keeper.IsBuilt(1) || n != 25 {
		t.Errorf("%d entries, built: %v", n, o.keeper.IsBuilt(1))
	}
	if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.entries(1) != 20 || !o.engine.durable {
		t.Errorf("%d entries are left of 20 keys, after all was durable: %v: %v", o.entries(1), o.engine.durable, err)
	}
	o.index(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveIndex(nil, "user") })
	o.engine.full = true
	if _, err := o.keeper.Step(t.Context()); err == nil {
		t.Error("an index is forgotten though nothing can be dropped")
	}
	o.engine.full = false
	o.open(false) // it is remembered that something is left
	o.build()
	o.index(add)
	o.build()
	if o.entries(1) != 0 || o.entries(2) != 20 || o.keeper.IsBuilt(1) || !o.keeper.IsBuilt(2) {
		t.Errorf("%d entries of the index that was removed, and %d of the next", o.entries(1), o.entries(2))
	}
}

// Entries are looked at when fields have changed, not when records are new or leave them as they were.
func TestOnlyChangedFieldsAreTidied(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	for i, value := range []string{`{"user":"joe"}`, `{"user":"joe","n":1}`, `{"user":"ann"}`} {
		for k := range 200 {
			o.Accept(t, o.Nodes[0], fmt.Sprint("k", k), value, unkai.Ballot(i+1)<<20)
		}
		o.build()
		if o.engine.read > 0 != (i == 2) {
			t.Errorf("after %s the entries were read %d times", value, o.engine.read)
		}
	}
}

// Who changes fields faster than their entries go while clients are made way for is not made way for:
// else the entries would take all memory.
func TestManyOutdatedEntriesGoAtFullSpeed(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	for i, changes := range []int{1, 80} {
		for n := range changes {
			for k := range 1000 {
				o.Accept(t, o.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, n), unkai.Ballot(i*100+n+1)<<20)
			}
		}
		o.paced = 0
		if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.entries(1) != 1000 || (o.paced > 0) != (i == 0) {
			t.Errorf("after %d changes %d entries are left, and others were made way for %d times: %v", changes, o.entries(1), o.paced, err)
		}
	}
}

// What is many depends on how many keys there are, also before their entries were ever counted.
func TestFirstTidyOfManyKeysMakesWay(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	for n, keys := range []int{80_000, 70_000} {
		for k := range keys {
			o.Accept(t, o.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, n), unkai.Ballot(n+1)<<20)
		}
	}
	o.paced = 0
	if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.paced == 0 {
		t.Errorf("others were made way for %d times: %v", o.paced, err)
	}
}

// To look up the record of each entry takes a processor for minutes where there are millions. And what is
// looked up costs more than its bytes.
func TestFirstTidyLooksUpLittleAndPaysForIt(t *testing.T) {
	const keys, changed = 5000, 20
	o := begin(t)
	o.index(add)
	o.build()
	for k := range keys {
		o.Accept(t, o.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":[%d,"all","all"]}`, k), 1<<20)
	}
	for k := range changed {
		o.Accept(t, o.Nodes[0], fmt.Sprint("k", k), `{"user":"all"}`, 1<<30)
	}
	o.open(false) // it does not know which
	o.paid = 0
	if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.entries(1) != 2*keys-changed {
		t.Errorf("%d entries are left, want %d: %v", o.entries(1), 2*keys-changed, err)
	}
	if n := o.engine.sought; n < changed || n > 3*changed || o.paid < n*seek {
		t.Errorf("%d keys were looked up for %d that have changed, and %d bytes paid", n, changed, o.paid)
	}
}

// An earlier release has stored JSON with a byte-order mark without its terms.
func TestWhatWasNotEnteredIsWhenItIsWrittenAgain(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	o.engine.SetIndexer(nil)
	o.Accept(t, o.Nodes[0], "k", "\ufeff"+`{"user":"joe"}`, 1<<20)
	o.open(false)
	o.Accept(t, o.Nodes[0], "k", `{"user":"joe"}`, 1<<30)
	if n := o.entries(1); n != 1 {
		t.Errorf("%d entries", n)
	}
	for i := range 200 { // where the field stays there is nothing to tidy
		o.Accept(t, o.Nodes[0], "k", "\ufeff"+`{"user":"joe"}`, unkai.Ballot(i+2)<<30)
	}
	if o.build(); o.engine.read > 0 {
		t.Error("the entries were read")
	}
}

// What a change of the topology has left is looked for until that has worked.
func TestAFailedTidyIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := begin(t)
		o.index(add)
		o.build()
		o.Accept(t, o.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
		if err := o.engine.DropBucket(o.NewCall("k").Bucket); err != nil {
			t.Fatal(err)
		}
		for _, full := range []bool{true, false} {
			<-time.After(time.Hour)
			o.engine.full = full
			if _, err := o.keeper.Step(t.Context()); (err != nil) != full {
				t.Fatalf("full: %v: %v", full, err)
			}
		}
		if n := o.entries(1); n != 0 {
			t.Errorf("%d entries are left", n)
		}
	})
}

// For a few entries not all of a large store is read.
func TestASmallIndexIsLookedUp(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	const large = 4 * seek
	for k := range 64 {
		o.Accept(t, o.Nodes[0], fmt.Sprint("blob", k), strings.Repeat("x", large/16), 1<<20)
	}
	o.Accept(t, o.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
	o.Accept(t, o.Nodes[0], "k", `{"user":"ann"}`, 1<<30)
	o.paid = 0
	if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.entries(1) != 1 || o.paid > large {
		t.Errorf("%d entries are left, after %d bytes: %v", o.entries(1), o.paid, err)
	}
}

// The entries of buckets that have gone make no suspects of those that stay.
func TestBucketsThatLeftAreTidiedAlone(t *testing.T) {
	const keys = 4000
	o := begin(t)
	o.index(add)
	o.build()
	for k := range keys {
		o.Accept(t, o.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, k), 1<<20)
	}
	for b := range unkai.Bucket(12) {
		if err := o.engine.DropBucket(b); err != nil {
			t.Fatal(err)
		}
	}
	stay := int(o.engine.Stats().Items)
	if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.entries(1) != stay || o.engine.sought != keys-stay {
		t.Errorf("%d entries are left for %d keys, and %d were looked up: %v", o.entries(1), stay, o.engine.sought, err)
	}
}

// An entry that stays because another replica is behind, or because it may have been written again,
// goes once that is over.
func TestWhatStaysIsLookedAtAgain(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	o.Accept(t, o.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
	o.Accept(t, o.Nodes[0], "k", `{"user":"ann"}`, 1<<30)
	for i, want := range []int{2, 2, 2, 1} { // the first looks at all
		o.behind, o.engine.busy = i < 2, i == 2
		if err := o.keeper.CollectGarbage(t.Context()); err != nil || o.entries(1) != want {
			t.Errorf("%d entries, want %d: %v", o.entries(1), want, err)
		}
	}
}

// What was built is remembered, unless a loss of power may have taken some of it.
func TestWhatWasBuiltIsRemembered(t *testing.T) {
	o := begin(t)
	for _, c := range []struct{ loose, closed, next, built bool }{
		{false, false, false, true}, {true, true, true, true}, {true, false, true, false}, {true, true, false, true},
		{true, false, false, false}, {false, false, true, true}, // the store syncs otherwise by now
	} {
		o.file = nil
		o.open(c.loose)
		if len(o.Topology.Load().Indexes) == 0 {
			o.index(add)
		}
		o.build()
		if c.closed {
			if err := o.keeper.Close(); err != nil {
				t.Fatal(err)
			}
		}
		o.open(c.next)
		if o.keeper.IsBuilt(1) != c.built {
			t.Errorf("%+v: it is built: %v", c, o.keeper.IsBuilt(1))
		}
	}
}

// Damaged entries are found when somebody asks, and built anew.
func TestDamagedIndexesAreBuiltAnew(t *testing.T) {
	o := begin(t)
	o.index(add)
	o.build()
	o.Accept(t, o.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
	o.engine.damaged = true
	first, last := store.TermBounds(1)
	for _, err := range o.keeper.Candidates(store.Candidate{Term: first}, last) {
		if err == nil {
			t.Error("damage is not told")
		}
	}
	o.build()
	if o.engine.damaged || !o.keeper.IsBuilt(1) || o.entries(1) != 1 {
		t.Errorf("damaged %v, built %v, %d entries", o.engine.damaged, o.keeper.IsBuilt(1), o.entries(1))
	}
}

// The time that is left follows how fast it goes now, as after a throttle was lifted.
func TestTimeLeftFollowsThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1, 256)
		top, err := c.Topology.Load().RaiseFeatureLevel(topology.MaxFeatureLevel)
		if err == nil {
			top, err = add(&top)
		}
		if err != nil {
			t.Fatal(err)
		}
		c.SetTopology(t, top)
		n, each := c.Nodes[0], 10*time.Second
		k := indexes.Open(indexes.Config{
			Engine: n.Engine, Topology: c.Topology.Load, StateFile: new(file), CanPurge: n.CanPurge, Log: n.Log,
			WaitForThrottle: func(context.Context, int) error { <-time.After(each); return nil },
		})
		for _, until := range []float64{0.25, 0.5} {
			var p indexes.Progress
			for p.FractionDone < until {
				if _, err := k.Step(t.Context()); err != nil {
					t.Fatal(err)
				}
				p = k.Report().Indexes[0]
			}
			if want := (1 - p.FractionDone) * 256 * each.Seconds(); p.SecondsLeft < 0.8*want || p.SecondsLeft > 1.2*want {
				t.Errorf("at %v for each bucket %.0f s are said to be left, not %.0f", each, p.SecondsLeft, want)
			}
			each /= 10
		}
	})
}
