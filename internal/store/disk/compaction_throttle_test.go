package disk

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
	"unkai/internal/test/testenv"
)

// Throttling stops while flushes are behind, and resumes when they have caught up.
func TestThrottlingStopsWhenBehind(t *testing.T) {
	testenv.SkipIfShort(t)
	fs := &blockTablesFS{vfs.NewMem(), make(chan struct{})}
	e := mustOpen(t, testConfig(fs))
	defer mustClose(t, e)
	if e.db.guard.Unthrottled.Load() {
		t.Error("an idle store is not throttled")
	}
	v := incompressibleBytes(64 << 10)
	for i := uint64(0); e.db.Metrics().MemTable.Size <= 2*e.db.sizes.memTable; i++ {
		key := benchKeyOf(i)
		if err := e.db.Set(key, v, pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	awaitFreshSample(t, e)
	if !e.db.guard.Unthrottled.Load() {
		t.Error("the store is throttled although a memtable is queued")
	}
	close(fs.release)
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	awaitFreshSample(t, e)
	if e.db.guard.Unthrottled.Load() {
		t.Error("the store is not throttled after all flushes")
	}
}

func benchKeyOf(i uint64) []byte {
	key, b, h := benchKey(nil, i)
	return layout.AppendRecordKey(nil, b, h, key)
}
