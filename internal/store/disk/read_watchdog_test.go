package disk

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
)

// stallFS blocks every ReadAt while gate is set.
type stallFS struct {
	vfs.FS
	gate atomic.Pointer[chan struct{}]
}

type stallFile struct {
	vfs.File
	fs *stallFS
}

func (h *stallFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := h.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return &stallFile{f, h}, nil
}

func (f *stallFile) ReadAt(p []byte, off int64) (int, error) {
	if g := f.fs.gate.Load(); g != nil {
		<-*g
	}
	return f.File.ReadAt(p, off)
}

// openStalledStore returns a store whose caches lack most blocks of its SSTable.
// Reads block until gate is closed.
func openStalledStore(t *testing.T) (e *Engine, gate chan struct{}, failures chan error) {
	t.Helper()
	fs := &stallFS{FS: vfs.NewMem()}
	cfg := testConfig(fs)
	failures = make(chan error, 1)
	cfg.OnFailure = func(err error) { failures <- err }
	e = mustOpen(t, cfg)
	const n = 2000
	d := make(waiter, n)
	for i := range uint64(n) {
		e.Write(&store.Write{Bucket: 1, Hash: i, Key: []byte("k"), Record: benchRecord(1<<16, incompressibleBytes(100)), Callback: d})
	}
	for range n {
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	e = mustOpen(t, cfg)
	// Concurrent reads of one block wait for each other, so load the SSTable's index first.
	if _, _, err := e.Get(1, n-1, []byte("k"), nil, 0); err != nil {
		t.Fatal(err)
	}
	gate = make(chan struct{})
	fs.gate.Store(&gate)
	return e, gate, failures
}

// startGet reads a record in a new goroutine and returns a channel for the error.
func startGet(e *Engine) chan error {
	c := make(chan error, 1)
	go func() {
		_, _, err := e.Get(1, 1000, []byte("k"), nil, 0)
		c <- err
	}()
	return c
}

// A stalled read fails the store and blocks only its own caller.
func TestStalledReadFailsStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, gate, failures := openStalledStore(t)
		start := time.Now()
		blocked := startGet(e)
		if err := <-failures; !errors.Is(err, store.ErrFailed) || !errors.Is(err, errReadStalled) {
			t.Errorf("OnFailure got %v", err)
		}
		if d := time.Since(start); d < pebblefs.ReadStallTimeout || d > pebblefs.ReadStallTimeout+2*pebblefs.StallCheckInterval {
			t.Errorf("detected the stall after %v", d)
		}
		_, _, get := e.Get(1, 1001, []byte("other"), nil, 0)
		_, head := e.Head(1, 5, []byte("other"))
		d := newWaiter()
		e.Write(&store.Write{Bucket: 1, Hash: 5, Key: []byte("other"), Record: benchRecord(1<<16, nil), Callback: d})
		for op, err := range map[string]error{"get": get, "head": head, "write": d.wait(), "drop": e.DropBucket(1), "close": e.Close()} {
			if !errors.Is(err, store.ErrFailed) {
				t.Errorf("%s on a stalled disk: %v", op, err)
			}
		}
		if len(blocked) != 0 {
			t.Error("the read was not blocked")
		}
		close(gate)
		if err := <-blocked; err != nil && !errors.Is(err, store.ErrFailed) {
			t.Error(err)
		}
		closeAbandonedPebble(t, e)
	})
}

// closeAbandonedPebble closes Pebble after Close has left it open. It first waits for the engine's
// goroutines, because Pebble panics if they use it after it is closed.
func closeAbandonedPebble(t *testing.T, e *Engine) {
	t.Helper()
	<-e.health.committerDone
	e.background.Wait()
	e.reclaim.jobs.Wait()
	if err := e.db.Close(); err != nil {
		t.Error(err)
	}
}

// Close waits for a stalled read only until the watchdog fires, whether the read blocks the
// committer or a drop.
func TestCloseReturnsDespiteStalledRead(t *testing.T) {
	t.Run("committer", func(t *testing.T) {
		testCloseDuringStalledRead(t, func(e *Engine) error {
			return e.commits.runExclusive(func() error { _, err := e.db.countBucket(1); return err })
		}, true)
	})
	t.Run("drop", func(t *testing.T) {
		testCloseDuringStalledRead(t, func(e *Engine) error { return e.DropBucket(1) }, false)
	})
}

func testCloseDuringStalledRead(t *testing.T, block func(*Engine) error, committer bool) {
	synctest.Test(t, func(t *testing.T) {
		e, gate, failures := openStalledStore(t)
		blocked := make(chan error, 1)
		go func() { blocked <- block(e) }()
		synctest.Wait()
		if len(blocked) > 0 {
			t.Error("the operation was not blocked")
		}
		if err := e.Close(); !errors.Is(err, store.ErrFailed) {
			t.Errorf("Close returned %v", err)
		}
		if err := <-failures; !errors.Is(err, errReadStalled) {
			t.Errorf("OnFailure got %v", err)
		}
		if !committer {
			close(gate)
		}
		if err := <-blocked; !errors.Is(err, store.ErrFailed) {
			t.Errorf("the blocked operation returned %v", err)
		}
		if committer { // Close has left Pebble open
			close(gate)
			closeAbandonedPebble(t, e)
		}
	})
}

func TestCloseReturnsDespiteStalledCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, gate, failures := openStalledStore(t)
		compacted := make(chan error, 1)
		// Without a deletion, the compaction would only move the SSTable.
		if err := e.db.Delete(layout.AppendRecordKey(nil, 1, 1000, []byte("k")), pebble.Sync); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { compacted <- e.db.Compact(ctx, []byte{0}, []byte{255}, false) }()
		synctest.Wait()
		if len(compacted) != 0 {
			t.Fatal("the compaction was not blocked")
		}
		if err := e.Close(); !errors.Is(err, errReadStalled) || !errors.Is(err, store.ErrFailed) {
			t.Errorf("Close returned %v", err)
		}
		if err := <-failures; !errors.Is(err, errReadStalled) {
			t.Errorf("OnFailure got %v", err)
		}
		close(gate)
		cancel() // Closing Pebble does not make Compact return
		if err := <-compacted; err == nil {
			t.Error("Compact succeeded on a closed store")
		}
	})
}

func TestSlowReadDoesNotFailStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, gate, failures := openStalledStore(t)
		blocked := startGet(e)
		time.Sleep(pebblefs.ReadStallTimeout - 2*pebblefs.StallCheckInterval)
		close(gate)
		if err := <-blocked; err != nil {
			t.Error(err)
		}
		time.Sleep(2 * pebblefs.ReadStallTimeout)
		if len(failures) != 0 {
			t.Error(<-failures)
		}
		mustClose(t, e)
	})
}
