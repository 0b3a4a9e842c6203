package memory

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

func openEngine(t testing.TB, cfg Config) *Engine {
	t.Helper()
	e, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestEngine(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	for name, cfg := range map[string]Config{
		"16 partitions for each bucket": {Buckets: 16},
		"4 buckets for each shard":      {Buckets: 1024},
		"large tables":                  {Buckets: 64, LimitBytes: 512 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			storetest.Run(t, func(t *testing.T, opts storetest.Options) store.Engine {
				cfg := cfg
				if opts.LimitBytes != 0 {
					cfg.LimitBytes = opts.LimitBytes
				}
				if opts.ExactBuckets {
					cfg.Buckets = storetest.Buckets
				}
				return openEngine(t, cfg)
			})
		})
	}
}

func TestEngineWithCausalMeta(t *testing.T) {
	testenv.SkipIfShort(t)
	storetest.Run(t, storetest.WithCausalMeta(func(t *testing.T, opts storetest.Options) store.Engine {
		return openEngine(t, Config{Buckets: 16, LimitBytes: opts.LimitBytes})
	}))
}

func TestConfig(t *testing.T) {
	for _, cfg := range []Config{
		{}, {Buckets: -1}, {Buckets: 3}, {Buckets: 1 << 17},
		{Buckets: 16, LimitBytes: -1}, {Buckets: 16, LimitBytes: MinLimit - 1},
	} {
		if e, err := Open(cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
			_ = e.Close()
		}
	}
	for _, buckets := range []int{1, 1 << 16} {
		e := openEngine(t, Config{Buckets: buckets})
		last := kv.Bucket(buckets - 1)
		putNew(t, e, last, []byte("k"), []byte("v"))
		if r, err := getRecord(e, last, []byte("k")); err != nil || string(r.Item.Value) != "v" {
			t.Errorf("%d buckets: %v, %v", buckets, r, err)
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
		if err := e.Close(); !errors.Is(err, store.ErrClosed) {
			t.Errorf("closed twice: %v", err)
		}
	}
}

func TestSizeClasses(t *testing.T) {
	if len(classSizes) != numClasses {
		t.Fatalf("%d classes, want %d", len(classSizes), numClasses)
	}
	for i, n := range classSizes {
		if n%slotAlign != 0 || n > pageSize || i > 0 && n <= classSizes[i-1] {
			t.Errorf("class %d has slots of %d bytes", i, n)
		}
		if i > 0 && n <= maxSlot && n > classSizes[i-1]*13/10 {
			t.Errorf("from %d to %d bytes is too far", classSizes[i-1], n)
		}
		if waste := pageSize % n; waste*100 > pageSize*7 {
			t.Errorf("slots of %d bytes waste %d of a page", n, waste)
		}
	}
	for n := 1; n <= maxSlot; n++ {
		if c := classOf(n); int(classSizes[c]) < n || c > 0 && int(classSizes[c-1]) >= n {
			t.Fatalf("%d bytes are of class %d", n, c)
		}
	}
	for n := range 300_000 {
		count, rest := 0, n
		for ; rest > 0; count++ {
			rest -= fragmentLen(rest)
		}
		if count != numFragments(n) {
			t.Fatalf("%d bytes have %d fragments, but numFragments returns %d", n, count, numFragments(n))
		}
	}
}

// Purging all keys must also free every page.
func TestTablesGrowAndShrinkWithoutLoss(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: 64 << 20})
	defer func() { _ = e.Close() }()
	n := testenv.Reduce(120_000, 20_000)
	key := func(i int) []byte { return fmt.Append(nil, "k", i) }
	ballots := make([]kv.Ballot, n) // 0: purged
	verify := func() {
		t.Helper()
		left := 0
		for i, b := range ballots {
			if b != 0 {
				left++
			}
			if i%7 > 0 {
				continue
			}
			if r, err := getRecord(e, 0, key(i)); err != nil || r.Ballot != b {
				t.Fatalf("key %d: ballot %v, error %v, want %v", i, r.Ballot, err, b)
			}
		}
		seen := map[string]bool{}
		for en, err := range e.Scan(0) {
			if err != nil || seen[string(en.Key)] || en.Hash != hashOf(en.Key) {
				t.Fatalf("scan: %q, %v", en.Key, err)
			}
			seen[string(en.Key)] = true
		}
		if st := e.Stats(); len(seen) != left || st.Items != int64(left) {
			t.Fatalf("%d scanned, %d counted, want %d", len(seen), st.Items, left)
		}
	}
	for i := range n {
		putNew(t, e, 0, key(i), key(i))
		ballots[i] = 1 << 16
	}
	verify()
	rng := rand.New(rand.NewPCG(1, 2))
	for round, keep := range []float64{0.5, 0.05, 0} {
		sn, err := e.Snapshot(0)
		if err != nil {
			t.Fatal(err)
		}
		want := e.Stats().Items
		for i, b := range ballots {
			if b == 0 || rng.Float64() < keep {
				continue
			}
			if err := storetest.Purge(e, 0, hashOf(key(i)), key(i), b); err != nil {
				t.Fatal(err)
			}
			ballots[i] = 0
		}
		for _, err := range sn.All() {
			if err != nil {
				t.Fatal(err)
			}
			want--
		}
		if want != 0 {
			t.Errorf("round %d: the snapshot lacks %d records", round, want)
		}
		if err := sn.Close(); err != nil {
			t.Fatal(err)
		}
		verify()
	}
	if st := e.Stats(); st.UsedBytes != 0 {
		t.Errorf("%d bytes are in use by an empty engine", st.UsedBytes)
	}
}

func TestTooManyHashCollisionsAreRejected(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: 64 << 20})
	defer func() { _ = e.Close() }()
	n := 0
	for ; n < maxTable+10; n++ {
		w := newWrite(0, fmt.Append(nil, n), 0, 1<<16, nil)
		w.Hash = 42
		if e.Write(w); w.Err != nil {
			if !errors.Is(w.Err, store.ErrFull) {
				t.Fatal(w.Err)
			}
			break
		}
	}
	if n != maxTable-1 {
		t.Errorf("rejected after %d keys, want %d", n, maxTable-1)
	}
	putNew(t, e, 0, []byte("another"), nil)
	if f, _, err := e.Get(0, 42, []byte("77"), nil, store.NoAccess); err != nil || f.Record.Ballot == 0 {
		t.Errorf("a key with that hash: %v, %v", f.Record.Ballot, err)
	}
}

func TestOverlappingSnapshotsFreeOldRecords(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: MinLimit})
	defer func() { _ = e.Close() }()
	key := []byte("k")
	value := make([]byte, 100_000)
	putNew(t, e, 0, key, value)
	older, err := e.Snapshot(0)
	if err != nil {
		t.Fatal(err)
	}
	for i := kv.Ballot(1); i < 1000; i++ {
		w := newWrite(0, key, i<<16, (i+1)<<16, value)
		if e.Write(w); w.Err != nil {
			t.Fatalf("write %d: %v", i, w.Err)
		}
		newer, err := e.Snapshot(0)
		if err != nil {
			t.Fatal(err)
		}
		if err := older.Close(); err != nil {
			t.Fatal(err)
		}
		older = newer
	}
	if err := older.Close(); err != nil {
		t.Fatal(err)
	}
	if st := e.Stats(); st.UsedBytes > 10*pageSize {
		t.Errorf("%d bytes are in use for one value", st.UsedBytes)
	}
}

func TestAllocations(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	e := openEngine(t, Config{Buckets: 16})
	defer func() { _ = e.Close() }()
	for _, size := range []int{100, 100_000} {
		key := fmt.Append(nil, "key ", size)
		w := newWrite(3, key, 0, 1<<16, make([]byte, size))
		if e.Write(w); w.Err != nil {
			t.Fatal(w.Err)
		}
		w.ExpectedBallot, w.ExpectedPromise = 1<<16, 1<<16
		if n := testing.AllocsPerRun(1000, func() { e.Write(w) }); n != 0 || w.Err != nil {
			t.Errorf("a write of %d bytes allocates %v times, error %v", size, n, w.Err)
		}
		dst := make([]byte, 0, size)
		var err error
		n := testing.AllocsPerRun(1000, func() { _, _, err = e.Get(3, w.Hash, key, dst, 1) })
		if n != 0 || err != nil {
			t.Errorf("a get of %d bytes allocates %v times, error %v", size, n, err)
		}
		n = testing.AllocsPerRun(1000, func() { _, err = e.Head(3, w.Hash, key) })
		if n != 0 || err != nil {
			t.Errorf("a head of %d bytes allocates %v times, error %v", size, n, err)
		}
	}
}

func TestReadsUpdateAccessTime(t *testing.T) {
	e := openEngine(t, Config{Buckets: 16, Now: func() int64 { return 1_234_567_890_123 }})
	defer func() { _ = e.Close() }()
	key := []byte("k")
	putNew(t, e, 0, key, nil)
	f, _, err := e.Get(0, hashOf(key), key, nil, 2_000_000_000)
	if err != nil || f.LastAccess != 1_234_567_890 || f.Fetched {
		t.Errorf("after a write: %+v, %v", f, err)
	}
	f, _, err = e.Get(0, hashOf(key), key, nil, store.NoAccess)
	if err != nil || f.LastAccess != 2_000_000_000 || !f.Fetched {
		t.Errorf("after a read: %+v, %v", f, err)
	}
}

func TestNextBallotPromiseUsesNoSpace(t *testing.T) {
	r := newWrite(0, nil, 0, 5<<16|3, []byte("value")).Record
	plain, encoded := layoutOf([]byte("k"), &r), store.EncodedLen(&r)
	r.Promise = r.Ballot.Heir()
	if l := layoutOf([]byte("k"), &r); l.size != plain.size || store.EncodedLen(&r) != encoded {
		t.Errorf("it takes %d bytes more in memory, %d in the format", l.size-plain.size, store.EncodedLen(&r)-encoded)
	}
	r.Promise = r.Ballot.Heir() + 1
	if l := layoutOf([]byte("k"), &r); l.size != plain.size+8 || store.EncodedLen(&r) != encoded+8 {
		t.Errorf("any other takes %d bytes more in memory, %d in the format", l.size-plain.size, store.EncodedLen(&r)-encoded)
	}
}

func TestLargestHeaderFitsInSlot(t *testing.T) {
	r := newWrite(0, nil, 0, 1<<16, make([]byte, kv.MaxValueLen)).Record
	r.CausalMeta, r.Promise = make([]byte, store.MaxCausalMetaLen), 1
	r.Item.Flags, r.Item.Expiry, r.Item.CAS = 1, 1, 1
	if l := layoutOf(make([]byte, kv.MaxKeyLen), &r); l.size > maxSlot {
		t.Errorf("it takes %d bytes of %d", l.size, maxSlot)
	}
}
