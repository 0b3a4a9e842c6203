package replica

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// faultyStore fails its scans and purges as a test chooses.
type faultyStore struct {
	store.Engine
	stats             store.Stats
	scanned           store.Entry
	scanErr, purgeErr error
	purges            int
}

func (e *faultyStore) Stats() store.Stats { return e.stats }

func (e *faultyStore) Scan(kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) { yield(e.scanned, e.scanErr) }
}

func (e *faultyStore) PurgeAll(_ kv.Bucket, requests []store.PurgeRequest) {
	for i := range requests {
		e.purges++
		requests[i].Err = e.purgeErr
	}
}

func openFaultyHints(t *testing.T, e *faultyStore) *Hints {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	engine, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err := errors.Join(err, top.Seal()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	e.Engine = engine
	return NewHints(e, 1, func() *topology.View { return &top.View }, 1<<20)
}

var errDisk = errors.New("input/output error")

// A hint may be the only copy of a write, so only a corrupt one with a known key may be deleted.
func TestDeleteCorruptDeletesNothingElse(t *testing.T) {
	for _, scanErr := range []error{nil, store.ErrCorrupt, errDisk} {
		for _, purgeErr := range []error{nil, errDisk} {
			for _, key := range []string{"", "key"} {
				e := &faultyStore{scanned: store.Entry{Key: []byte(key)}, scanErr: scanErr, purgeErr: purgeErr}
				announced := 0
				err := openFaultyHints(t, e).DeleteCorrupt(0, func(kv.Bucket) { announced++ })
				wantPurges, wantErr := 0, scanErr
				if errors.Is(scanErr, store.ErrCorrupt) && key != "" {
					wantPurges, wantErr = 1, purgeErr
				}
				if e.purges != wantPurges || announced != wantPurges || !errors.Is(err, wantErr) {
					t.Errorf("key %q, errors %v and %v: %d purges, %d announced, %v", key, scanErr, purgeErr, e.purges,
						announced, err)
				}
			}
		}
	}
}

func TestDeleteHintsIgnoresOnlyChangedRecords(t *testing.T) {
	for purgeErr, want := range map[error]error{nil: nil, store.ErrConflict: nil, errDisk: errDisk} {
		hints := openFaultyHints(t, &faultyStore{purgeErr: purgeErr})
		if err := hints.DeleteHints(0, make([]store.Entry, 2)); !errors.Is(err, want) {
			t.Errorf("the purge returns %v: got %v, want %v", purgeErr, err, want)
		}
	}
}

// Each sign of corruption is enough to report a bucket.
func TestCorruptBuckets(t *testing.T) {
	for name, test := range map[string]struct {
		stats store.Stats
		mark  func(*Local)
		want  int
	}{
		"intact":            {store.Stats{}, func(*Local) {}, 0},
		"missing files":     {store.Stats{MissingFiles: 1, Items: 1}, func(*Local) {}, 16},
		"unreadable block":  {store.Stats{Corrupt: 1}, func(r *Local) { r.markBucketCorrupt(3) }, 1},
		"unreadable record": {store.Stats{}, func(r *Local) { r.Corrupt.markKey(3, []byte("k"), 1) }, 1},
	} {
		r := openFaultyHints(t, &faultyStore{stats: test.stats}).Local
		test.mark(r)
		if got := r.CorruptBuckets(); len(got) != test.want {
			t.Errorf("%s: got the buckets %v, want %d", name, got, test.want)
		}
	}
}

func TestCorruptKeysAreSortedAndKeepTheirFirstEpoch(t *testing.T) {
	var set CorruptSet
	var want []CorruptKey
	for b := range kv.Bucket(10) {
		for i := range 10 {
			key := fmt.Append(nil, i)
			set.markKey(b, key, 1)
			set.markKey(b, key, 2)
			if i == int(b) {
				set.clearKey(b, key)
				continue
			}
			want = append(want, CorruptKey{b, string(key), 1})
		}
	}
	if got := set.Keys(); !slices.Equal(got, want) || int(set.Count()) != len(want) {
		t.Errorf("got %d keys %v, want %v", set.Count(), got, want)
	}
}

// While files are missing, a bucket counts as corrupt until a scan has verified it. Other nodes' buckets never count.
func TestCorruptBucketsOmitsVerifiedAndForeignBuckets(t *testing.T) {
	f := newFixture(t)
	f.store.stats.MissingFiles = 1
	if got := f.CorruptBuckets(); len(got) > 0 {
		t.Errorf("all buckets are verified, but got %v", got)
	}
	f.seedCorrupt("s")
	f.setReplicas(2)
	if got := f.CorruptBuckets(); len(got) > 0 {
		t.Errorf("the bucket has moved away, but got %v", got)
	}
}

// The set reports that it is full from the first key that it cannot track until it has room again.
func TestCorruptSetReportsOverflow(t *testing.T) {
	key := []byte("key")
	for name, makeRoom := range map[string]func(*CorruptSet){
		"restore": func(set *CorruptSet) { set.clearKey(1, key) },
		"drop":    func(set *CorruptSet) { set.clearBucket(1) },
	} {
		var set CorruptSet
		set.count.Store(maxCorrupt - 1)
		for b, wantFull := range []bool{1: false, 2: true} {
			if b > 0 {
				set.markKey(kv.Bucket(b), key, 1)
			}
			set.clearBucket(9)
			if set.IsFull() != wantFull {
				t.Errorf("%s: after %d keys: got full %t", name, b, set.IsFull())
			}
		}
		makeRoom(&set)
		if set.IsFull() || len(set.detectedAt) > 0 {
			t.Errorf("%s: got full %t and the keys %v", name, set.IsFull(), set.detectedAt)
		}
	}
}

// A check changes a key's mark only if it has read the record as one of its replicas.
func TestCheckRecord(t *testing.T) {
	for name, test := range map[string]struct {
		prepare        func(*fixture)
		marks, unmarks bool
	}{
		"intact":        {func(*fixture) {}, false, true},
		"corrupt value": {func(f *fixture) { f.record("s").damage = corruptValue }, true, false},
		"store error":   {func(f *fixture) { f.store.fail("Get", store.ErrFailed) }, false, false},
		"no member":     {func(f *fixture) { f.setReplicas(2) }, false, false},
	} {
		for _, wasMarked := range []bool{false, true} {
			f := newFixture(t)
			f.seed("s", strongRecord(5, "old"))
			if wasMarked {
				f.Corrupt.markKey(testBucket, f.record("s").Key, baseEpoch)
			}
			test.prepare(f)
			f.checkRecord("s")
			if got := f.Corrupt.Count() > 0; got != (test.marks || wasMarked && !test.unmarks) {
				t.Errorf("%s: marked before: %t, afterwards: %t", name, wasMarked, got)
			}
			f.check()
		}
	}
}

// ReplaceWithEmpty overwrites a record only if it is still corrupt in the current, later epoch. It returns when the
// new record is durable.
func TestReplaceWithEmpty(t *testing.T) {
	const lost, empty, later = "lost@5", "@0, promise 9", baseEpoch + 1
	for name, test := range map[string]struct {
		prepare  func(*fixture)
		epoch    kv.Epoch
		syncErr  error
		want     error
		stored   string
		isMarked bool
	}{
		"corrupt record": {func(*fixture) {}, later, nil, nil, empty, false},
		"corrupt value":  {func(f *fixture) { f.record("s").damage = corruptValue }, later, nil, nil, empty, false},
		"readable again": {func(f *fixture) { f.record("s").damage = intact }, later, nil, nil, lost, false},
		"outdated epoch": {func(f *fixture) { f.setReplicas(1) }, later, nil, nil, lost, true},
		"same epoch":     {func(*fixture) {}, baseEpoch, nil, store.ErrCorrupt, lost, true},
		"read error":     {func(f *fixture) { f.store.fail("Get", errDisk) }, later, nil, errDisk, lost, true},
		"write error":    {func(f *fixture) { f.store.fail("Write", errDisk) }, later, nil, errDisk, lost, true},
		"slow fsync":     {func(f *fixture) { f.store.delaysSync = true }, later, nil, nil, empty, false},
		"fsync error":    {func(f *fixture) { f.store.delaysSync = true }, later, errDisk, errDisk, empty, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.seedCorrupt("s")
				if test.epoch > baseEpoch {
					f.setReplicas(1)
				}
				test.prepare(f)
				key, hash, result := f.Corrupt.Keys()[0], f.record("s").Hash, make(chan error, 1)
				go func() { result <- f.ReplaceWithEmpty(key, hash, test.epoch, ballot(9)) }()
				synctest.Wait()
				if waits := len(result) == 0; waits != f.store.delaysSync {
					t.Errorf("the call waits: %t", waits)
				}
				f.store.syncAll(test.syncErr)
				if err := <-result; !errors.Is(err, test.want) {
					t.Errorf("got %v, want %v", err, test.want)
				}
				f.expectStored("s", test.stored)
				isMarked, isRestored := f.Corrupt.Count() > 0, f.Corrupt.RestoredCount() > 0
				if isMarked != test.isMarked || isRestored != (test.stored == empty) {
					t.Errorf("marked: %t, restored: %t", isMarked, isRestored)
				}
				if got := f.MinBallot(testBucket); isRestored && got != ballot(9) {
					t.Errorf("the minimum ballot is %v", got)
				}
				f.check()
				if test.want == nil && f.isSweepDue() != isRestored {
					t.Errorf("want a sweep: %t", isRestored)
				}
			})
		})
	}
}
