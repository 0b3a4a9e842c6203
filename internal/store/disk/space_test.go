package disk

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// blockTablesFS blocks the creation of SSTables until release is closed.
type blockTablesFS struct {
	vfs.FS
	release chan struct{}
}

func (h *blockTablesFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		<-h.release
	}
	return h.FS.Create(name, c)
}

// On a slow disk, flushDeletes starts only one flush at a time, because each flush creates a WAL
// file that uses space.
func TestFlushDeletesCreatesOneWALAtATime(t *testing.T) {
	fs := &blockTablesFS{vfs.NewMem(), make(chan struct{})}
	cfg := testConfig(fs)
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	countWALs := func() (n int) {
		names, err := fs.List(cfg.Dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if strings.HasSuffix(name, ".log") {
				n++
			}
		}
		return n
	}
	l, rng := newLedger(), rand.New(rand.NewPCG(1, 1))
	before := countWALs()
	for range 5 {
		writeRandomKeys(t, e, l, rng, 5)
		mustBarrier(t, e)
		e.reclaim.flushDeletes()
	}
	if n := countWALs() - before; n != 1 {
		t.Errorf("got %d new WAL files, want 1", n)
	}
	if !e.space.hasDeletes.Load() {
		t.Error("no retry is scheduled")
	}
	close(fs.release)
	<-e.reclaim.reclaimFlush
	first := e.reclaim.reclaimFlush
	e.reclaim.flushDeletes()
	if e.reclaim.reclaimFlush == first {
		t.Error("no new flush started after the first one finished")
	}
}
