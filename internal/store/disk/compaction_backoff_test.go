package disk

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Compactions of corrupt SSTables back off exponentially, and others are not delayed. The backoff
// resets after a success or a minute without failures.
func TestCompactionBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := make(chan struct{})
		r := &compactionBackoff{done: done}
		id := 0
		runCompaction := func(err error, tables ...pebble.TableInfo) time.Duration {
			id++
			c := pebble.CompactionInfo{JobID: id, Input: []pebble.LevelInfo{{Tables: tables}}}
			start := time.Now()
			r.onCompactionBegin(c)
			r.onTableCreated(id)
			c.Err = err
			r.onCompactionEnd(c)
			return time.Since(start)
		}
		bad, good := pebble.TableInfo{FileNum: 1}, pebble.TableInfo{FileNum: 2}
		errCorrupt := fmt.Errorf("reading: %w", pebble.ErrCorruption)
		wantDelays := func(want ...time.Duration) {
			t.Helper()
			for i, w := range want {
				if i > 0 {
					if took := runCompaction(nil, good); took != 0 {
						t.Errorf("another compaction waited for %v", took)
					}
					if took := runCompaction(errors.New("no space"), good); took != 0 {
						t.Errorf("a compaction with another error waited for %v", took)
					}
				}
				if took := runCompaction(errCorrupt, good, bad); took != w {
					t.Errorf("attempt %d waited for %v, want %v", i+1, took, w)
				}
				good.FileNum++
			}
		}
		ms := time.Millisecond
		wantDelays(0, 20*ms, 40*ms, 80*ms, 160*ms, 320*ms, 640*ms, 1280*ms, 2560*ms, maxCompactionBackoff, maxCompactionBackoff)
		if took := runCompaction(nil, bad); took != maxCompactionBackoff {
			t.Errorf("the successful attempt waited for %v", took)
		}
		wantDelays(0, 20*ms)
		time.Sleep(backoffResetAfter + time.Second)
		wantDelays(0, 20*ms)
		close(done)
		wantDelays(0)
		if len(r.retryJobs) > 0 {
			t.Errorf("%d compactions are still tracked", len(r.retryJobs))
		}
	})
}

// openWithCorruptTable returns a store with an SSTable that is corrupt at a fraction of its length.
// It writes more data so that Pebble compacts that SSTable.
func openWithCorruptTable(t *testing.T, fraction float64) (e *Engine, put func(b kv.Bucket, prefix string)) {
	t.Helper()
	mem := vfs.NewMem()
	e = mustOpen(t, testConfig(mem))
	// Put the metadata into its own SSTable.
	if err := errors.Join(e.db.Flush(), e.db.Compact(t.Context(), nil, []byte{0xff}, false)); err != nil {
		t.Fatal(err)
	}
	put = func(b kv.Bucket, prefix string) {
		t.Helper()
		const n = 1000
		d := make(waiter, n)
		for i := range n {
			key := fmt.Appendf(nil, "%s-%d", prefix, i)
			e.Write(&store.Write{Bucket: b, Hash: testHash(string(key)), Key: key, Record: benchRecord(1<<16, incompressibleBytes(100)), Callback: d})
		}
		for range n {
			if err := d.wait(); err != nil {
				t.Fatal(err)
			}
		}
		if err := e.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	put(1, "first")
	names, err := mem.List("store")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		data, err := mem.UnsafeGetFileDataBuffer("store/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if len(data) < 20<<10 {
			continue
		}
		data[int(float64(len(data))*fraction)] ^= 1
	}
	put(3, "second")
	return e, put
}

// The backoff limits retries wherever the corrupt block is. It does not block writes, snapshots or
// Close.
func TestCompactionBackoffDoesNotBlockStore(t *testing.T) {
	for where, fraction := range map[string]float64{"first block": 0, "in the middle": 0.33} {
		t.Run(where, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e, put := openWithCorruptTable(t, fraction)
				synctest.Sleep(time.Minute)
				e.db.backoff.mu.Lock()
				delayed, delay := len(e.db.backoff.retryJobs), e.db.backoff.delay
				e.db.backoff.mu.Unlock()
				if delayed == 0 || delay != maxCompactionBackoff {
					t.Errorf("%d compactions are delayed, by %v", delayed, delay)
				}
				if n := e.db.Metrics().Compact.FailedCount; n < 10 || n > 30 {
					t.Errorf("got %d attempts in a minute, want 10 to 30", n)
				}
				start := time.Now()
				put(3, "third")
				s, err := e.Snapshot(3)
				if err != nil {
					t.Fatal(err)
				}
				if err := s.Close(); err != nil {
					t.Error(err)
				}
				mustClose(t, e)
				if took := time.Since(start); took > time.Second {
					t.Errorf("other operations waited for %v", took)
				}
			})
		})
	}
}
