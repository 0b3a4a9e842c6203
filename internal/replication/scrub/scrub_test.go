package scrub

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/telemetry/retries"
)

const (
	buckets   = 16
	perBucket = passPeriod / buckets
)

var errInjected = errors.New("injected failure")

// scriptedEngine records its scans. Each scan yields the same records, and then err if that is set.
type scriptedEngine struct {
	store.Engine
	records int // Each fills one chunk
	err     error
	scanned []kv.Bucket
}

var chunkValue = make([]byte, chunkBytes)

func (e *scriptedEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	e.scanned = append(e.scanned, b)
	return func(yield func(store.Entry, error) bool) {
		record := store.Record{Ballot: 1, Promise: 1, Epoch: 1, Item: kv.Item{Value: chunkValue}}
		for range e.records {
			if !yield(store.Entry{Key: []byte("k"), Record: record}, nil) {
				return
			}
		}
		if e.err != nil {
			yield(store.Entry{}, e.err)
		}
	}
}

// memoryFile is a PositionFile whose calls can fail.
type memoryFile struct {
	text             string
	loadErr, saveErr error
}

func (f *memoryFile) Load() ([]byte, error) { return []byte(f.text), f.loadErr }

func (f *memoryFile) Save(b []byte) error {
	if f.saveErr == nil {
		f.text = string(b)
	}
	return f.saveErr
}

// fixture is a Scrubber with its stores and the errors that it has reported.
type fixture struct {
	*Scrubber
	main, hints *scriptedEngine
	hintStore   *replica.Hints
	errs        []error
}

func withScrubber(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(42, buckets, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		engine, err := memory.Open(memory.Config{Buckets: buckets})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = engine.Close() }()
		view := func() *topology.View { return &top.View }
		f := &fixture{main: &scriptedEngine{Engine: engine}, hints: &scriptedEngine{Engine: engine}}
		f.hintStore = replica.NewHints(f.hints, 1, view, 1<<20)
		f.Scrubber = &Scrubber{
			Position: new(memoryFile),
			Replica:  replica.New(f.main, 1, view),
			Retries:  new(retries.Tracker),
			OnError:  func(_ kv.Bucket, err error) { f.errs = append(f.errs, err) },
		}
		test(t, f)
	})
}

func (f *fixture) runFor(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	f.Run(ctx)
}

// A missing or corrupt position only restarts the pass.
func TestRunResumesAtSavedPosition(t *testing.T) {
	for _, tc := range []struct {
		file memoryFile
		want int64
	}{
		{memoryFile{text: "1\n"}, 1},
		{memoryFile{text: "15\n"}, 15},
		{memoryFile{text: "16\n"}, 0},
		{memoryFile{text: "-1\n"}, 0},
		{memoryFile{text: "seven"}, 0},
		{memoryFile{text: "7\n", loadErr: errInjected}, 0},
	} {
		withScrubber(t, func(t *testing.T, f *fixture) {
			f.Position = &tc.file
			f.runFor(t, time.Minute)
			if got := f.Stats().Bucket; got != tc.want || len(f.main.scanned) > 0 {
				t.Errorf("%+v: started at bucket %d, and has already scanned %v", tc, got, f.main.scanned)
			}
		})
	}
}

func TestRunScrubsBucketsInTurn(t *testing.T) {
	withScrubber(t, func(t *testing.T, f *fixture) {
		file := &memoryFile{text: "14\n"}
		f.Position = file
		f.runFor(t, 3*perBucket+time.Minute)
		if want := []kv.Bucket{14, 15, 0}; !slices.Equal(f.main.scanned, want) {
			t.Errorf("scanned buckets %v, want %v", f.main.scanned, want)
		}
		if s := f.Stats(); s != (Stats{Passes: 1, Bucket: 1}) || file.text != "1\n" || len(f.errs) > 0 {
			t.Errorf("got %+v, position %q and errors %v", s, file.text, f.errs)
		}
	})
}

// A failure neither stops the scrub nor goes unreported.
func TestRunReportsFailures(t *testing.T) {
	for name, inject := range map[string]func(*fixture){
		"store":      func(f *fixture) { f.main.err = errInjected },
		"hint store": func(f *fixture) { f.hints.err = errInjected },
		"position":   func(f *fixture) { f.Position = &memoryFile{saveErr: errInjected} },
	} {
		withScrubber(t, func(t *testing.T, f *fixture) {
			f.Hints = func() *replica.Hints { return f.hintStore }
			inject(f)
			f.runFor(t, 2*perBucket+time.Minute)
			if len(f.errs) != 2 || !errors.Is(f.errs[0], errInjected) || f.Stats().Bucket != 2 {
				t.Errorf("%s: got errors %v and %+v after two buckets", name, f.errs, f.Stats())
			}
			if failures := f.Retries.ListPersistent(); (len(failures) == 0) != (name == "position") {
				t.Errorf("%s: got persistent failures %v", name, failures)
			}
		})
	}
}

// A shutdown is not an error, and the next run repeats the bucket.
func TestRunStopsDuringBucket(t *testing.T) {
	for _, inHints := range []bool{false, true} {
		withScrubber(t, func(t *testing.T, f *fixture) {
			f.Hints = func() *replica.Hints { return f.hintStore }
			f.hints.records = 100
			if !inHints {
				f.main.records = 100
			}
			f.runFor(t, perBucket/2+time.Second)
			if s := f.Stats(); s.Records == 0 || s.Bucket != 0 || len(f.errs) > 0 {
				t.Errorf("got %+v and errors %v", s, f.errs)
			}
		})
	}
}

// The scrub reads from 1 to 8 MiB per second, whatever its budget.
func TestScrubRateIsBounded(t *testing.T) {
	for budget, want := range map[time.Duration]time.Duration{0: time.Second, time.Hour: 8 * time.Second} {
		withScrubber(t, func(t *testing.T, f *fixture) {
			f.Hints = func() *replica.Hints { return nil } // The hint store is closed
			f.main.records = 8 << 20 / chunkBytes
			start := time.Now()
			if err := f.Scrub(t.Context(), 0, budget); err != nil || time.Since(start) != want {
				t.Errorf("budget %v: 8 MiB took %v, want %v; error %v", budget, time.Since(start), want, err)
			}
		})
	}
}
