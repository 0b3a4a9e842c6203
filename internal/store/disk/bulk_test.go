package disk

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

type writeChan chan *store.Write

func (d writeChan) WriteDone(w *store.Write) { d <- w }

// A write that lands between WriteNew's lookup and its apply step is not overwritten.
func TestWriteNewSkipsKeyWrittenDuringLookup(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	rec := func(n uint64) store.Record {
		b := kv.MakeBallot(n, 1)
		return store.Record{Ballot: b, Promise: b, Tombstone: true}
	}
	done := make(writeChan, 2)
	first := &store.Write{Bucket: 1, Hash: 2, Key: []byte("k"), Record: rec(2), Callback: done}
	e.db.testHookLoaded = func() {
		e.db.testHookLoaded = nil
		e.Write(first)
	}
	entries := []store.Entry{{Hash: 1, Key: []byte("k"), Record: rec(1)}, {Hash: 2, Key: []byte("k"), Record: rec(1)}}
	skipped := e.WriteNew(1, entries, nil, &store.Write{Callback: done})
	for range 2 {
		if w := <-done; w.Err != nil {
			t.Error(w.Err)
		}
	}
	if len(skipped) != 1 || skipped[0] != 1 {
		t.Error(skipped)
	}
	for hash, want := range map[uint64]store.Record{1: rec(1), 2: rec(2)} {
		if f, err := e.Head(1, hash, []byte("k")); err != nil || f.Record.Ballot != want.Ballot {
			t.Errorf("%d: %+v, %v", hash, f, err)
		}
	}
}

// A Write conflicts with a record that WriteNew applies during its Pebble lookup.
func TestWriteConflictsWithWriteNewDuringLookup(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	at := kv.MakeBallot(1, 1)
	rec := store.Record{Ballot: at, Promise: at, Tombstone: true}
	done := make(writeChan, 2)
	e.db.testHookLoaded = func() {
		e.db.testHookLoaded = nil
		if skipped := e.WriteNew(1, []store.Entry{{Hash: 2, Key: []byte("k"), Record: rec}}, nil, &store.Write{Callback: done}); len(skipped) > 0 {
			t.Error(skipped)
		}
	}
	w := &store.Write{Bucket: 1, Hash: 2, Key: []byte("k"), Record: rec, Callback: done}
	e.Write(w)
	for range 2 {
		<-done
	}
	if !errors.Is(w.Err, store.ErrConflict) {
		t.Error(w.Err)
	}
}

// Acknowledged records survive a power failure and are counted.
func TestWriteNewIsDurable(t *testing.T) {
	fs := vfs.NewCrashableMem()
	e := mustOpen(t, testConfig(fs))
	at := kv.MakeBallot(1, 1)
	var entries []store.Entry
	for hash := range uint64(1000) {
		rec := store.Record{Ballot: at, Promise: at, Item: kv.Item{Value: []byte("v"), CAS: uint64(at)}}
		if hash%10 == 0 {
			rec = store.Record{Ballot: at, Promise: at, Tombstone: true}
		}
		entries = append(entries, store.Entry{Hash: hash, Key: []byte("k"), Record: rec})
	}
	done := make(writeChan, 1)
	if skipped := e.WriteNew(1, entries, nil, &store.Write{Callback: done}); len(skipped) > 0 {
		t.Fatal(skipped)
	}
	if w := <-done; w.Err != nil {
		t.Fatal(w.Err)
	}
	crashed := fs.CrashClone(vfs.CrashCloneCfg{})
	mustClose(t, e)
	e = mustOpen(t, testConfig(crashed))
	defer mustClose(t, e)
	if st := e.Stats(); st.Items != 900 || st.Tombstones != 100 || st.Bytes != 1800 {
		t.Errorf("%+v", st)
	}
	for _, x := range entries {
		if f, err := e.Head(1, x.Hash, x.Key); err != nil || f.Record.Ballot != at || f.Unsynced {
			t.Fatalf("%d: %+v, %v", x.Hash, f, err)
		}
	}
}

// readOnCompletion reads a key from inside the callback of its write.
type readOnCompletion struct {
	e     *Engine
	found chan kv.Ballot
}

func (d readOnCompletion) WriteDone(w *store.Write) {
	f, _ := d.e.Head(w.Bucket, w.Hash, w.Key)
	d.found <- f.Record.Ballot
}

// If a run's record and its replacement commit in one group, the old record does not reappear.
func TestOverwrittenRunRecordDoesNotReappear(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	rec := func(n uint64) store.Record {
		b := kv.MakeBallot(n, 1)
		return store.Record{Ballot: b, Promise: b, Tombstone: true}
	}
	paused, release := make(chan struct{}), make(chan struct{})
	go func() {
		_ = e.commits.runExclusive(func() error { close(paused); <-release; return nil })
	}()
	<-paused // The committer is now blocked
	d := readOnCompletion{e, make(chan kv.Ballot, 1)}
	e.WriteNew(1, []store.Entry{{Hash: 2, Key: []byte("k"), Record: rec(1)}}, nil, &store.Write{Callback: make(writeChan, 1)})
	e.Write(&store.Write{Bucket: 1, Hash: 2, Key: []byte("k"), ExpectedBallot: rec(1).Ballot, ExpectedPromise: rec(1).Ballot, Record: rec(2), Callback: d})
	close(release)
	if b := <-d.found; b != rec(2).Ballot {
		t.Errorf("got the old ballot %v", b)
	}
}

// Like single writes, runs are counted when they are applied, and not again when they are durable.
func TestWriteNewIsCountedWhenApplied(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	paused, release := make(chan struct{}), make(chan struct{})
	go func() {
		_ = e.commits.runExclusive(func() error { close(paused); <-release; return nil })
	}()
	<-paused // The committer is now blocked
	at, done := kv.MakeBallot(1, 1), make(writeChan, 2)
	item := store.Record{Ballot: at, Promise: at, Item: kv.Item{Value: []byte("v"), CAS: uint64(at)}}
	e.WriteNew(1, []store.Entry{{Hash: 2, Key: []byte("k"), Record: item}, {Hash: 3, Key: []byte("k"), Record: item}}, nil, &store.Write{Callback: done})
	if st := e.Stats(); st.Items != 2 || st.Bytes != 4 || st.Writes != 2 {
		t.Errorf("%+v", st)
	}
	tombstone := store.Record{Ballot: at + 1, Promise: at + 1, Tombstone: true}
	e.Write(&store.Write{Bucket: 1, Hash: 2, Key: []byte("k"), ExpectedBallot: at, ExpectedPromise: at, Record: tombstone, Callback: done})
	for range 2 {
		if st := e.Stats(); st.Items != 1 || st.Tombstones != 1 || st.Bytes != 2 {
			t.Errorf("%+v", st)
		}
		if release != nil {
			close(release)
			<-done
			<-done
			release = nil
		}
	}
}

// Pending runs are bounded by their actual size, so a bucket transfer does not cause client writes
// to be rejected earlier than necessary.
func TestWriteNewIsBounded(t *testing.T) {
	const limit, valueLen = 1 << 20, 1 << 10
	cfg := testConfig(vfs.NewMem())
	cfg.MaxPendingBytes = limit
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	paused, release := make(chan struct{}), make(chan struct{})
	go func() {
		_ = e.commits.runExclusive(func() error { close(paused); <-release; return nil })
	}()
	<-paused // The committer is now blocked
	at, done := kv.MakeBallot(1, 1), make(writeChan, 100)
	writeSortedRun := func(b kv.Bucket, value int) (skipped []int) {
		entries := make([]store.Entry, maxSortedRunEntries)
		for i := range entries {
			entries[i] = store.Entry{Hash: uint64(i), Key: []byte("k"), Record: store.Record{Ballot: at, Promise: at, Item: kv.Item{Value: make([]byte, value), CAS: uint64(at)}}}
		}
		return e.WriteNew(b, entries, nil, &store.Write{Callback: done})
	}
	writeSortedRun(0, 10)
	if n := e.mem.pendingBytes.Load(); n < 40*maxSortedRunEntries || n > 80*maxSortedRunEntries {
		t.Errorf("%d records with values of 10 bytes weigh %d", maxSortedRunEntries, n)
	}
	b := kv.Bucket(1)
	for len(writeSortedRun(b, valueLen)) == 0 {
		b++
	}
	if n := e.mem.pendingBytes.Load(); n < limit || n > limit+2*maxSortedRunEntries*valueLen {
		t.Errorf("%d bytes are pending", n)
	}
	close(release)
	mustBarrier(t, e)
	if n := e.mem.pendingBytes.Load(); n != 0 {
		t.Errorf("got %d pending bytes, want 0", n)
	}
}

// When the store fails, a pending WriteNew completes exactly once, whether it is queued or in
// flight.
func TestWriteNewInDoubt(t *testing.T) {
	at := kv.MakeBallot(1, 1)
	entries := []store.Entry{{Hash: 2, Key: []byte("k"), Record: store.Record{Ballot: at, Promise: at, Tombstone: true}}}
	for name, before := range map[string]func(*Engine, *faultInjector) (after func()){
		"in flight": func(_ *Engine, p *faultInjector) func() { p.armed.Store(true); return func() {} },
		"queued": func(e *Engine, _ *faultInjector) func() {
			paused, release := make(chan struct{}), make(chan struct{})
			go func() {
				_ = e.commits.runExclusive(func() error { close(paused); <-release; return nil })
			}()
			<-paused
			return func() { e.health.fail(syscall.EIO); close(release) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := &faultInjector{matches: isSyncOp, at: 1, persistent: true, err: syscall.EIO}
			e := mustOpen(t, testConfig(errorfs.Wrap(vfs.NewMem(), p)))
			after := before(e, p)
			done := make(writeChan, 2)
			e.WriteNew(1, entries, nil, &store.Write{Callback: done})
			after()
			if w := <-done; !errors.Is(w.Err, store.ErrFailed) {
				t.Error(w.Err)
			}
			if skipped := e.WriteNew(1, entries, nil, &store.Write{Callback: done}); len(skipped) != 1 {
				t.Error("a failed store accepted a record")
			}
			if w := <-done; w.Err != nil {
				t.Error("a skipped write is in doubt:", w.Err)
			}
			if err := e.Close(); !errors.Is(err, store.ErrFailed) {
				t.Error(err)
			}
			if len(done) > 0 {
				t.Error("the callback ran twice")
			}
		})
	}
}
