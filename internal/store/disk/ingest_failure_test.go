package disk

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai"
	"unkai/internal/store"
)

// linkFailer fails the hard links that ingestion needs, and optionally the removal of the new
// SSTables.
type linkFailer struct {
	failLinks, failRemoves atomic.Bool
	created                atomic.Int64 // SSTables created for ingestion
}

func (n *linkFailer) String() string { return "link failer" }

func (n *linkFailer) MaybeError(op errorfs.Op) error {
	switch incoming := strings.Contains(op.Path, incomingPrefix); {
	case incoming && op.Kind == errorfs.OpCreate:
		n.created.Add(1)
	case op.Kind == errorfs.OpLink && n.failLinks.Load(), incoming && op.Kind == errorfs.OpRemove && n.failRemoves.Load():
		return syscall.EPERM
	}
	return nil
}

// writeRunAndWait writes the i-th run to a bucket. Only the first run of a bucket can be ingested.
func writeRunAndWait(t *testing.T, e *Engine, l *ledger, b unkai.Bucket, i int) {
	t.Helper()
	entries, d := newRunEntries(l, b, 1000*i, 20)
	if skipped := e.WriteNew(b, entries, nil, &store.Write{Callback: d}); len(skipped) > 0 {
		t.Fatal(skipped)
	}
	mustBarrier(t, e)
}

// After a failed ingestion, the store skips ingestion for some groups and then retries.
func TestIngestionBacksOffAfterFailure(t *testing.T) {
	n, mem, l := &linkFailer{}, vfs.NewMem(), newLedger()
	e := alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(mem, n))))
	defer mustClose(t, e)
	n.failLinks.Store(true)
	writeRunAndWait(t, e, l, 3, 0)
	if n.created.Load() == 0 || e.ingest.tablesIngested.Load() > 0 {
		t.Fatal("no ingestion failed")
	}
	tried := n.created.Load()
	n.failLinks.Store(false)
	for i := range ingestBackoffGroups {
		writeRunAndWait(t, e, l, unkai.Bucket(6+i%8), 1+i/8)
	}
	if n.created.Load() > tried {
		t.Errorf("%d SSTables were written during the backoff", n.created.Load()-tried)
	}
	writeRunAndWait(t, e, l, 5, 0)
	if e.ingest.tablesIngested.Load() == 0 {
		t.Error("ingestion was not retried")
	}
	checkSurvivors(t, e, l.copyAcked(), l.written)
}

// A file that could be neither ingested nor removed is removed later.
func TestStrayFileIsRemovedLater(t *testing.T) {
	n, mem, l := &linkFailer{}, vfs.NewMem(), newLedger()
	e := alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(mem, n))))
	defer mustClose(t, e)
	n.failLinks.Store(true)
	n.failRemoves.Store(true)
	writeRunAndWait(t, e, l, 3, 0)
	if len(listStrayFiles(t, mem)) == 0 {
		t.Fatal("no stray file was left")
	}
	n.failLinks.Store(false)
	strayCount := len(listStrayFiles(t, mem))
	e.ingest.skipGroups = 0
	writeRunAndWait(t, e, l, 4, 0)
	if s := listStrayFiles(t, mem); len(s) != strayCount || e.ingest.tablesIngested.Load() > 0 {
		t.Errorf("%d stray files became %v", strayCount, s)
	}
	n.failRemoves.Store(false)
	e.ingest.skipGroups = 0
	writeRunAndWait(t, e, l, 5, 0)
	if e.ingest.tablesIngested.Load() == 0 {
		t.Error("ingestion did not resume")
	}
	if s := listStrayFiles(t, mem); len(s) > 0 {
		t.Errorf("stray files: %v", s)
	}
}

// After a crash, a provisional count delta applies only if its SSTables were ingested, even if
// their first key is unreadable.
func TestProvisionalCountsWithUnreadableKey(t *testing.T) {
	for _, ingested := range []bool{true, false} {
		mem, l := vfs.NewCrashableMem(), newLedger()
		e := alwaysIngest(mustOpen(t, testConfig(mem)))
		writeRunAndWait(t, e, l, 3, 0)
		if !ingested {
			// Record a delta for an SSTable that is never ingested, with a key inside one that was.
			entries, _ := newRunEntries(newLedger(), 3, 0, 20)
			at := append(appendRecordKey(nil, 3, entries[10].Hash, entries[10].Key), 0)
			if err := e.runExclusive(func() error { return e.writeProvisionalCounts(e.total, counts{items: 7, bytes: 70}, at, nil) }); err != nil {
				t.Fatal(err)
			}
		}
		want := e.Stats()
		crashed := mem.CrashClone(vfs.CrashCloneCfg{})
		mustClose(t, e)
		names, err := crashed.List("store")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if strings.HasSuffix(name, ".sst") {
				data, err := crashed.UnsafeGetFileDataBuffer("store/" + name)
				if err != nil {
					t.Fatal(err)
				}
				data[10] ^= 1
			}
		}
		e = mustOpen(t, testConfig(crashed))
		if st := e.Stats(); st.Items != want.Items || st.Tombstones != want.Tombstones || st.Bytes != want.Bytes {
			t.Errorf("ingested=%v: got counts %+v, want %+v", ingested, st, want)
		}
		if st := e.Stats(); st.Items == 0 {
			t.Error("no items are counted")
		}
		corrupt := false
		for _, err := range e.Scan(3) {
			corrupt = corrupt || err != nil
		}
		if !corrupt {
			t.Error("the scan found no corruption")
		}
		mustClose(t, e)
	}
}
