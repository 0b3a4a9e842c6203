package repair_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/nodetest"
	"unkai/internal/replication/repair"
	"unkai/internal/store"
)

// failing is an engine some of whose records are damaged, until they are restored.
type failing struct {
	store.Engine
	mu  sync.Mutex
	bad map[string]bool
	// nameless: a scan does not tell whose record is damaged.
	nameless bool
}

func (f *failing) damage(keys ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, k := range keys {
		f.bad[k] = true
	}
}

func (f *failing) is(key []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bad[string(key)]
}

func (f *failing) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	if f.is(key) {
		return store.ReadResult{}, dst, store.ErrCorrupt
	}
	return f.Engine.Get(b, hash, key, dst, a)
}

func (f *failing) Head(b unkai.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	if f.is(key) {
		return store.ReadResult{}, store.ErrCorrupt
	}
	return f.Engine.Head(b, hash, key)
}

func (f *failing) Write(w *store.Write) {
	switch bad := f.is(w.Key); {
	case bad != w.ReplaceCorrupt:
		w.Err = store.ErrConflict
		if bad {
			w.Err = store.ErrCorrupt
		}
		w.Callback.WriteDone(w)
		return
	case bad:
		old, err := f.Engine.Head(w.Bucket, w.Hash, w.Key)
		if err != nil {
			panic(err)
		}
		f.mu.Lock()
		delete(f.bad, string(w.Key))
		f.mu.Unlock()
		w.ReplaceCorrupt, w.ExpectedBallot, w.ExpectedPromise = false, old.Record.Ballot, old.Record.Promise
	}
	f.Engine.Write(w)
}

// Snapshot implements store.Engine: what is damaged is so there, too.
func (f *failing) Snapshot(b unkai.Bucket) (store.Snapshot, error) { return moment{f, b}, nil }

// moment is a snapshot of an engine to which nobody writes meanwhile.
type moment struct {
	f *failing
	b unkai.Bucket
}

func (m moment) All() iter.Seq2[store.Entry, error] { return m.f.Scan(m.b) }
func (m moment) Close() error                       { return nil }

func (f *failing) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for e, err := range f.Engine.Scan(b) {
			if f.is(e.Key) {
				e, err = store.Entry{Hash: e.Hash, Key: e.Key}, store.ErrCorrupt
				if f.nameless {
					e = store.Entry{}
				}
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

// hurt is a cluster in which the store of one node may be damaged, and a restorer for it.
type hurt struct {
	*cluster
	*failing
	restorer *repair.Restorer
	renewed  []topology.EpochRenewal
	asked    int
}

func newHurt(t *testing.T, size, who int) *hurt {
	h := &hurt{}
	h.failing = &failing{bad: map[string]bool{}}
	opened := 0
	h.cluster = newCluster(t, size, 16, func(e store.Engine) store.Engine {
		if opened++; opened == who {
			h.Engine = e
			return h.failing
		}
		return e
	})
	n := h.Nodes[who-1]
	h.restorer = &repair.Restorer{
		Self: n.ID, Topology: h.Topology.Load, Replica: n.Local, EnsureReplicated: n.Coordinator.EnsureKeyReplicated, Log: n.Log,
		RenewEpochs: func(_ context.Context, r []topology.EpochRenewal) error {
			h.asked++
			next, ok := h.Topology.Load().RenewEpochs(r)
			if ok {
				h.renewed = append(h.renewed, r...)
				h.SetTopology(t, next)
			}
			return nil
		},
	}
	return h
}

// restores lets the restorer work for some time.
func (h *hurt) restores(t *testing.T, d time.Duration) {
	for range int(d / time.Second) {
		h.restorer.Step(t.Context())
		time.Sleep(time.Second)
	}
}

// A damaged record is answered by the others all the while, and afterwards its replica
// holds again what was chosen: also what only it and one other had accepted.
func TestDamageIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for who := 1; who <= 3; who++ {
			h := newHurt(t, 3, who)
			n, other, third := h.Nodes[who-1], h.Nodes[who%3], h.Nodes[(who+1)%3]
			var keys []string
			for i := range 60 {
				key := fmt.Sprint("key", i)
				keys = append(keys, key)
				nodetest.RunOps(h.Nodes[0].Coordinator, set(key, "everywhere"))
				if i%2 == 0 { // the last value is chosen by the damaged one and one other
					third.DropsReplicaCalls.Store(true)
					nodetest.RunOps(other.Coordinator, set(key, "chosen"))
					third.DropsReplicaCalls.Store(false)
				}
			}
			h.RebuildTrees(t)
			h.Now.Store(1_800_000_000_000) // ballots rise with the clock
			h.damage(keys...)
			want := func(i int) string {
				if i%2 == 0 {
					return "chosen"
				}
				return "everywhere"
			}
			check := func(when string) {
				for i, key := range keys {
					first := h.Topology.Load().Route(h.NewCall(key).Bucket).Members[0]
					r := nodetest.RunOps(h.Nodes[first-1].Coordinator, unkai.Op{Kind: unkai.Get, Key: []byte(key)})
					if string(r[0].Item.Value) != want(i) {
						t.Fatalf("%s %s is %q (%v), want %q", when, key, r[0].Item.Value, r[0].Err, want(i))
					}
				}
			}
			check("before it is restored")
			for _, key := range keys { // not each question comes to this replica
				n.Local.Read(h.NewCall(key))
			}
			if got := n.Local.CorruptCount(); got != 60 {
				t.Errorf("%d keys are known to be damaged", got)
			}
			h.restores(t, 5*time.Second)
			if len(h.bad) > 0 || n.Local.CorruptCount() != 0 || n.Local.RestoredCount() != 60 {
				t.Errorf("%d records are still damaged; %d known, %d restored", len(h.bad), n.Local.CorruptCount(), n.Local.RestoredCount())
			}
			check("afterwards")
			for i, key := range keys {
				if got := h.StoredRecord(t, n, key); string(got.Item.Value) != want(i) {
					t.Errorf("its replica holds %q of %s, want %q", got.Item.Value, key, want(i))
				}
			}
			if h.asked != 1 || len(h.renewed) > 16 {
				t.Errorf("the managers were asked %d times, for %d buckets", h.asked, len(h.renewed))
			}
			h.RebuildTrees(t)
			h.pass(t)
			h.pass(t)
			if d := h.DifferingBuckets(); d != 0 {
				t.Errorf("%d buckets differ", d)
			}
		}
	})
}

// Until its bucket has a new epoch a replica accepts nothing in the place of what is
// damaged: somebody may rely on a promise that it has forgotten. And in the new one that
// promise is worth nothing anywhere.
func TestDamageIsNotWrittenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		n := h.Nodes[1]
		promised := unkai.MakeBallot(1<<40, 3)
		p := h.NewCall("k")
		p.Ballot = promised
		n.Local.Prepare(p)
		late := h.NewCall("k")
		late.Ballot, late.Item = promised, unkai.Item{Value: []byte("late"), CAS: 1}
		h.damage("k")
		low := unkai.MakeBallot(1<<30, 1)
		for range 3 {
			if s := h.Accept(t, n, "k", "low", low); s != replica.Failed {
				t.Fatalf("it answers %v", s)
			}
		}
		h.restorer.EnsureReplicated = func([]byte) (unkai.Ballot, error) { return 0, errors.New("not now") }
		h.restores(t, 5*time.Second)
		if h.asked != 1 {
			t.Fatalf("%d renewals", h.asked)
		}
		for _, o := range h.Nodes {
			if o.Local.Accept(late); late.Status != replica.Fenced {
				t.Errorf("node %v answers the promised one %v", o.ID, late.Status)
			}
			late.Epoch = p.Epoch
		}
		q := h.NewCall("k")
		q.Ballot = low
		if n.Local.Prepare(q); q.Status != replica.Failed {
			t.Errorf("it promises, %v, without knowing what it has accepted", q.Status)
		}
		if s := h.Accept(t, n, "k", "low", low); s != replica.OK {
			t.Errorf("in the new epoch it answers %v", s)
		}
	})
}

// A record that was read well again, and on which promises were given, is damaged anew:
// that takes another epoch.
func TestDamageThatComesAndGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		n := h.Nodes[1]
		nodetest.RunOps(h.Nodes[0].Coordinator, set("k", "v"))
		held := h.StoredRecord(t, n, "k").Promise.Counter()
		h.damage("k")
		read := h.NewCall("k")
		n.Local.Read(read)
		h.mu.Lock()
		clear(h.bad)
		h.mu.Unlock()
		next, ok := h.Topology.Load().RenewEpochs([]topology.EpochRenewal{{Bucket: read.Bucket, Epoch: read.Epoch}})
		if !ok {
			t.Fatal("not renewed")
		}
		h.SetTopology(t, next)
		p := h.NewCall("k")
		p.Ballot = unkai.MakeBallot(held+1<<20, 3)
		if n.Local.Prepare(p); p.Status != replica.OK {
			t.Fatalf("%v %v", p.Status, p.Err)
		}
		h.damage("k")
		if s := h.Accept(t, n, "k", "low", unkai.MakeBallot(held+1<<19, 1)); s != replica.Failed {
			t.Errorf("it has forgotten a promise of this epoch, and answers %v", s)
		}
	})
}

// What only the damaged replica has heard of, and was never chosen, is forgotten; in a
// cluster of two too, where each value needs both.
func TestDamageOfWhatNobodyElseHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for size := 2; size <= 3; size++ {
			h := newHurt(t, size, 2)
			n := h.Nodes[1]
			h.Accept(t, n, "k", "alone", unkai.MakeBallot(1<<20, 2))
			nodetest.RunOps(h.Nodes[0].Coordinator, set("both", "v"))
			h.damage("k", "both")
			for _, key := range []string{"k", "both"} {
				n.Local.Read(h.NewCall(key))
			}
			h.restores(t, 5*time.Second)
			if len(h.bad) > 0 || n.Local.CorruptCount() != 0 {
				t.Errorf("of %d: still damaged: %v", size, h.bad)
			}
			if got := h.StoredRecord(t, n, "k"); got.Item.Exists() {
				t.Errorf("of %d: it holds %q", size, got.Item.Value)
			}
			if got := h.StoredRecord(t, n, "both"); string(got.Item.Value) != "v" {
				t.Errorf("of %d: it holds %q", size, got.Item.Value)
			}
		}
	})
}

// A disk that goes on falling apart does not keep the managers busy.
func TestRenewalsAreRare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		n := h.Nodes[1]
		h.restorer.EnsureReplicated = func([]byte) (unkai.Ballot, error) { return 0, errors.New("not now") }
		for i := range 1200 {
			key := fmt.Sprint("key", i)
			h.damage(key)
			n.Local.Read(h.NewCall(key))
			h.restorer.Step(t.Context())
			time.Sleep(time.Second)
		}
		if h.asked < 3 || h.asked > 8 {
			t.Errorf("%d new epochs in twenty minutes", h.asked)
		}
	})
}

// A bucket on its way that others can send is not sent back for one damaged record: it has
// a new epoch when it has arrived, and the record is restored in that. When it does not arrive,
// since others are damaged, too, or when nobody else can send it, it is.
func TestDamageOnTheWay(t *testing.T) {
	for _, c := range []struct {
		name    string
		size    int
		arrives bool
		back    time.Duration // after which it is sent back at the latest, and half of which not
	}{
		{"others send it", 3, true, 0},
		{"others are damaged", 3, false, 80 * time.Second},
		{"nobody else has it", 1, false, 5 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHurt(t, c.size, 1)
				nodetest.RunOps(h.Nodes[0].Coordinator, set("k", "v"))
				become := func(next topology.Topology, err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
					h.SetTopology(t, next)
				}
				top := h.Topology.Load
				become(top().Join(topology.Node{ID: 9, Weight: 1}))
				become(top().StartJob(topology.Change{Kind: topology.KindReplace, Nodes: []unkai.NodeID{1, 9}}, nil, 1))
				become(top().AdvanceMigrations(nil, nil, 16, nil), nil)
				h.damage("k")
				k := h.NewCall("k")
				h.Nodes[0].Local.Read(k)
				if h.Nodes[0].Local.CorruptCount() != 1 || !top().Route(k.Bucket).Joining {
					t.Fatalf("%d corrupt keys, %+v", h.Nodes[0].Local.CorruptCount(), top().ReplicaSets[k.Bucket])
				}
				h.restores(t, max(c.back/2, 30*time.Second)*4/5)
				if c.back > 10*time.Second && h.asked > 0 || c.arrives && h.asked > 0 {
					t.Errorf("it was sent back: %+v", top().ReplicaSets[k.Bucket])
				}
				if c.arrives {
					tried := false // to restore it
					h.restorer.EnsureReplicated = func([]byte) (unkai.Ballot, error) { tried = true; return 0, errors.New("not now") }
					become(top().AdvanceMigrations([]unkai.Bucket{k.Bucket}, nil, 16, nil), nil)
					h.restores(t, 5*time.Second)
					if h.asked > 0 || !tried {
						t.Errorf("%d new epochs were asked for; restored: %v", h.asked, tried)
					}
					return
				}
				h.restores(t, c.back)
				if s := top().ReplicaSets[k.Bucket]; len(s.Joining) > 0 || h.asked == 0 {
					t.Errorf("it does not arrive and is not sent back: %+v", s)
				}
			})
		})
	}
}

// Damage is noticed where nobody reads, and all of a store is read in three days, slowly.
func TestScrub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		n := h.Nodes[1]
		long := string(make([]byte, 64<<10))
		for i := range 320 { // 20 MiB
			nodetest.RunOps(h.Nodes[0].Coordinator, set(fmt.Sprint("key", i), long))
		}
		h.RebuildTrees(t)
		h.damage("key7", "key300")
		s := &replica.Scrubber{Replica: n.Local, OnError: func(b unkai.Bucket, err error) { t.Errorf("bucket %d: %v", b, err) }}
		began := time.Now()
		for b := range unkai.Bucket(16) {
			if err := s.Scrub(t.Context(), b, 0); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 19*time.Second/8 || took > 20*time.Second/2 {
			t.Errorf("as fast as it can, 20 MiB take %v", took)
		}
		if got := s.Stats(); got.Corrupt != 2 || got.Records < 320 || n.Local.CorruptCount() != 2 {
			t.Errorf("%+v, %d keys are known to be damaged", got, n.Local.CorruptCount())
		}
		h.restores(t, 5*time.Second)
		if len(h.bad) > 0 {
			t.Errorf("still damaged: %v", h.bad)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { s.Run(ctx); close(done) }()
		before := s.Stats().Records
		time.Sleep(36 * time.Hour)
		if got := s.Stats().Records - before; got < 100 || got > 220 {
			t.Errorf("%d records in half of the time", got)
		}
		time.Sleep(40 * time.Hour)
		if got := s.Stats(); got.Passes != 1 || got.Corrupt != 2 {
			t.Errorf("%+v", got)
		}
		cancel()
		<-done
	})
}

// What cannot even be named is found by comparing: the bucket is counted anew.
func TestScrubOfWhatHasNoName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		n := h.Nodes[1]
		for i := range 50 {
			nodetest.RunOps(h.Nodes[0].Coordinator, set(fmt.Sprint("key", i), "v"))
		}
		h.RebuildTrees(t)
		h.Now.Store(1_800_000_000_000) // ballots rise with the clock
		h.damage("key7")
		h.nameless = true
		s := &replica.Scrubber{Replica: n.Local}
		b := h.NewCall("key7").Bucket
		if err := s.Scrub(t.Context(), b, 0); err != nil {
			t.Fatal(err)
		}
		if !n.Local.NeedsRebuild(b) {
			t.Fatal("the tree still tells of what is damaged")
		}
		h.RebuildTrees(t)
		for range 8 {
			h.pass(t)
			h.restores(t, time.Second)
			h.RebuildTrees(t)
		}
		if len(h.bad) > 0 || n.Local.CorruptCount() != 0 || h.DifferingBuckets() != 0 {
			t.Errorf("%v, %d buckets differ", h.bad, h.DifferingBuckets())
		}
	})
}

// A bucket arrives though one of those who join it, and was there before, has damaged
// records of it: that is noticed, and restored afterwards.
func TestDamageHoldsUpNoBucket(t *testing.T) {
	for _, started := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			h := newHurt(t, 3, 2)
			for i := range 200 {
				nodetest.RunOps(h.Nodes[0].Coordinator, set(fmt.Sprint("key", i), "value"))
			}
			h.RebuildTrees(t)
			h.damage(fmt.Sprint("key", 7), fmt.Sprint("key", 8), fmt.Sprint("key", 9))
			if started {
				h.Nodes[1].Local = replica.New(h.failing, 2, h.Topology.Load)
				h.Nodes[1].Replica = h.Nodes[1].Local
				h.RebuildTrees(t)
			}
			h.StartAttach(t)
			h.RunMigrators(t, 5*time.Second)
			said := 0
			for _, m := range h.Migrators[:3] {
				if transferred, _ := m.TransferredBuckets(); slices.Equal(transferred, h.MigratingBuckets()) {
					said++
				}
			}
			if said < 2 {
				t.Errorf("%d of 3 replicas have transferred everything", said)
			}
			if h.Nodes[1].Local.CorruptCount() == 0 {
				t.Error("nobody has noted what is damaged")
			}
		})
	}
}

// Whoever wants to forget a tombstone comes across the one that is damaged.
func TestDamagedTombstoneIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		nodetest.RunOps(h.Nodes[0].Coordinator, set("k", "v"))
		nodetest.RunOps(h.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Delete, Key: []byte("k")})
		was := h.StoredRecord(t, h.Nodes[0], "k")
		h.damage("k")
		c := h.NewCall("k")
		gone := []replica.Tombstone{{Hash: c.Hash, Key: c.Key, Ballot: was.Ballot, Epoch: was.Epoch}}
		if level := h.Nodes[0].CanPurge(t.Context(), c.Bucket, gone); level[0].Reason != replica.BlockedByStaleReplica {
			t.Errorf("it waits for %+v", level[0])
		}
		if got := h.Nodes[1].Local.CorruptCount(); got != 1 {
			t.Errorf("%d keys are known to be damaged", got)
		}
	})
}

// A damaged record is restored though the floor of its bucket has risen above what is known
// of its key: other keys were forgotten since.
func TestDamageBelowTheFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHurt(t, 3, 2)
		n := h.Nodes[1]
		for _, key := range []string{"kept", "gone"} {
			nodetest.RunOps(h.Nodes[0].Coordinator, set(key, "v"))
			if key == "gone" {
				nodetest.RunOps(h.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Delete, Key: []byte(key)})
			}
			h.RebuildTrees(t)
			c := h.NewCall(key)
			high := unkai.MakeBallot(1<<40, 1)
			done := make(chan error, 1)
			h.Engine.Write(&store.Write{Bucket: c.Bucket, Hash: 1, Key: []byte("other"), Record: store.Record{Promise: high}, Callback: told(done)})
			if err := errors.Join(<-done, h.Purge(c.Bucket, 1, []byte("other"), 0)); err != nil {
				t.Fatal(err)
			}
			h.damage(key)
			n.Local.Read(c)
			h.restores(t, 5*time.Second)
			want := h.StoredRecord(t, h.Nodes[0], key)
			if got := h.StoredRecord(t, n, key); n.Local.CorruptCount() != 0 || got.Ballot != want.Ballot || got.Tombstone != want.Tombstone {
				t.Errorf("%s: %d are known to be damaged, and it is %+v, want %+v", key, n.Local.CorruptCount(), got, want)
			}
		}
	})
}

// A tombstone that all others have forgotten leaves as high a floor where it was damaged:
// a round in doubt about an earlier value must not hear from there that there never was
// any. In a cluster of two one replica alone may promise.
func TestDamagedTombstoneLeavesItsFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for size := 2; size <= 3; size++ {
			h := newHurt(t, size, 2)
			n := h.Nodes[1]
			nodetest.RunOps(h.Nodes[0].Coordinator, set("k", "v"))
			nodetest.RunOps(h.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Delete, Key: []byte("k")})
			c := h.NewCall("k")
			var floor unkai.Ballot
			for _, o := range h.Nodes {
				if o == n {
					continue
				}
				if err := o.Engine.Purge(c.Bucket, c.Hash, c.Key, h.StoredRecord(t, o, "k").Ballot); err != nil {
					t.Fatal(err)
				}
				floor = max(floor, o.Engine.MinBallot(c.Bucket))
			}
			h.damage("k")
			n.Local.Read(c)
			h.restores(t, 5*time.Second)
			if n.Local.CorruptCount() != 0 {
				t.Fatalf("of %d: it is still damaged", size)
			}
			if err := h.Purge(c.Bucket, c.Hash, c.Key, h.StoredRecord(t, n, "k").Ballot); err != nil {
				t.Fatal(err)
			}
			if got := h.MinBallot(c.Bucket); floor == 0 || got < floor {
				t.Errorf("of %d: forgotten up to %v where it was damaged, and up to %v elsewhere", size, got, floor)
			}
		}
	})
}

type told chan error

// WriteDone implements store.Done.
func (d told) WriteDone(w *store.Write) { d <- w.Err }
