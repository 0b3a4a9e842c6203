package replica

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"

	"unkai"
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

func (e *faultyStore) Scan(unkai.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) { yield(e.scanned, e.scanErr) }
}

func (e *faultyStore) Purge(unkai.Bucket, uint64, []byte, unkai.Ballot) error {
	e.purges++
	return e.purgeErr
}

func (e *faultyStore) PurgeAll(_ unkai.Bucket, requests []store.PurgeRequest) {
	for i := range requests {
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
				err := openFaultyHints(t, e).DeleteCorrupt(0, func(unkai.Bucket) { announced++ })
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
	for b := range unkai.Bucket(10) {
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
