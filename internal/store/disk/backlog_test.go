package disk

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

const (
	backlogMemTable = 1 << 20
	backlogValue    = 16 << 10
)

// backlogWrites is a store.WriteCallback that counts the writes of each batch.
type backlogWrites struct {
	e *Engine

	mu       sync.Mutex
	perBatch map[int64]int // By the bytes written so far
	errs     []error
}

func (b *backlogWrites) WriteDone(w *store.Write) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if w.Err != nil {
		b.errs = append(b.errs, w.Err)
		return
	}
	b.perBatch[b.e.space.totalWritten.Load()]++
}

// A store with little memory keeps a short backlog, and commits it in batches of about one memtable.
func TestBacklogFitsSmallMemTables(t *testing.T) {
	const writes = 16 * backlogMemTable / backlogValue
	fs := vfs.NewCrashableMem()
	cfg := testConfig(fs)
	cfg.MemTableBytes = backlogMemTable
	cfg.MaxPendingBytes = 8 * backlogMemTable
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	done := &backlogWrites{e: e, perBatch: map[int64]int{}}
	barrier := newWaiter()
	err := e.commits.runExclusive(func() error {
		record := benchRecord(1<<16, make([]byte, backlogValue))
		for i := range writes {
			e.Write(&store.Write{Hash: uint64(i), Key: fmt.Append(nil, i), Record: record, Callback: done})
		}
		e.Barrier(&store.Write{Callback: barrier})
		return nil
	})
	if err = errors.Join(err, barrier.wait()); err != nil {
		t.Fatal(err)
	}
	cfg.FS = fs.CrashClone(vfs.CrashCloneCfg{})
	accepted := writes - len(done.errs)
	if bytes := accepted * backlogValue; bytes < 7*backlogMemTable || bytes > 8*backlogMemTable {
		t.Errorf("the store accepted %d bytes, want about 8 memtables", bytes)
	}
	for _, err := range done.errs {
		if !errors.Is(err, store.ErrBusy) {
			t.Fatal(err)
		}
	}
	for _, n := range done.perBatch {
		if n*backlogValue > 2*backlogMemTable {
			t.Errorf("a batch has %d bytes, want about one memtable", n*backlogValue)
		}
	}
	reopened := mustOpen(t, cfg)
	defer mustClose(t, reopened)
	checkCounts(t, reopened)
	if items := reopened.Stats().Items; items != int64(accepted) {
		t.Errorf("%d of %d writes before the barrier survived a crash", items, accepted)
	}
}

// A read of a queued record waits for that record's batch, and not for the whole backlog.
func TestKeyBarrierCompletesWithItsBatch(t *testing.T) {
	const writes = 4 * backlogMemTable / backlogValue
	cfg := testConfig(vfs.NewMem())
	cfg.MemTableBytes = backlogMemTable
	e := mustOpen(t, cfg)
	written := &backlogWrites{e: e, perBatch: map[int64]int{}}
	synced := &backlogWrites{e: e, perBatch: map[int64]int{}}
	err := e.commits.runExclusive(func() error {
		record := benchRecord(1<<16, make([]byte, backlogValue))
		for i := range uint64(writes) {
			key := fmt.Append(nil, i)
			e.Write(&store.Write{Hash: i, Key: key, Record: record, Callback: written})
			e.Barrier(&store.Write{Hash: i, Key: key, Callback: synced})
		}
		return nil
	})
	mustClose(t, e)
	if err != nil || len(written.perBatch) < 2 || !maps.Equal(written.perBatch, synced.perBatch) {
		t.Errorf("the writes completed at %v, and their barriers at %v: %v", written.perBatch, synced.perBatch, err)
	}
}
