package disk

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// testClient writes to a store whose disk may be full, and tracks the expected records.
type testClient struct {
	t       *testing.T
	e       *Engine
	ballots map[string]kv.Ballot // 0 if deleted and purged
}

func newTestClient(t *testing.T, e *Engine) *testClient {
	return &testClient{t, e, map[string]kv.Ballot{}}
}

// completionChan is a store.WriteCallback for waiting on many writes.
type completionChan chan *store.Write

func (d completionChan) WriteDone(w *store.Write) { d <- w }

// setValues writes n bytes of values under keys with the prefix. It stops at the first error.
func (client *testClient) setValues(prefix string, n, size int) (err error) {
	batchSize := min(1000, 1<<20/size) // About 1 MiB
	value := incompressibleBytes(size)
	for at := 0; at < n/size && err == nil; at += batchSize {
		var keys []string
		for i := range min(batchSize, n/size-at) {
			keys = append(keys, fmt.Sprint(prefix, at+i))
		}
		err = client.writeRecords(keys, func(b kv.Ballot) store.Record { return benchRecord(b, value) })
	}
	return err
}

// writeRecords writes one record for each key.
func (client *testClient) writeRecords(keys []string, record func(kv.Ballot) store.Record) (err error) {
	done := make(completionChan, 1000)
	for batch := range slices.Chunk(keys, cap(done)) {
		for _, key := range batch {
			old := client.ballots[key]
			h := testHash(key)
			client.e.Write(&store.Write{
				Bucket: kv.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
				ExpectedBallot: old, ExpectedPromise: old, Record: record(kv.MakeBallot(old.Counter()+1, 1)), Callback: done,
			})
		}
		for range batch {
			if w := <-done; w.Err != nil {
				err = w.Err
			} else {
				client.ballots[string(w.Key)] = w.Record.Ballot
			}
		}
		if err != nil {
			break
		}
	}
	return err
}

// deleteAndPurge writes a tombstone for a key and purges it.
func (client *testClient) deleteAndPurge(key string) error {
	old := client.ballots[key]
	b := kv.MakeBallot(old.Counter()+1, 1)
	h := testHash(key)
	bucket := kv.Bucket(h % storetest.Buckets)
	d := newWaiter()
	client.e.Write(&store.Write{
		Bucket: bucket, Hash: h, Key: []byte(key), ExpectedBallot: old, ExpectedPromise: old, Callback: d,
		Record: store.Record{Ballot: b, Promise: b, Tombstone: true},
	})
	if err := d.wait(); err != nil {
		return err
	}
	client.ballots[key] = b
	if err := storetest.Purge(client.e, bucket, h, []byte(key), b); err != nil {
		return err
	}
	client.ballots[key] = 0
	return nil
}

// retryWhileFull runs an operation that must work on a full disk. It retries after ErrFull, because
// compactions may free space too slowly on a busy machine.
func (client *testClient) retryWhileFull(op func() error) {
	client.t.Helper()
	eventually(client.t, func() error {
		err := op()
		if err != nil && !errors.Is(err, store.ErrFull) {
			client.t.Fatal(err)
		}
		return err
	})
}

// checkAll verifies the ballot of every key.
func (client *testClient) checkAll() {
	client.t.Helper()
	for key, want := range client.ballots {
		h := testHash(key)
		f, _, err := client.e.Get(kv.Bucket(h%storetest.Buckets), h, []byte(key), nil, store.NoAccess)
		if err != nil || f.Record.Ballot != want {
			client.t.Fatalf("%s is at %v, want %v: %v", key, f.Record.Ballot, want, err)
		}
	}
}

// UsedBytes matches the real disk usage, and WAL files do not fill a small disk.
func TestUsedBytesMatchesDiskUsage(t *testing.T) {
	testenv.SkipIfShort(t)
	d := newSmallDisk(vfs.NewMem(), 64<<20)
	e := mustOpen(t, configOnDisk(d))
	defer mustClose(t, e)
	client := newTestClient(t, e)
	for range 8 { // Each flush starts a new WAL file
		if err := client.setValues("k", 2<<20, 10_000); err != nil {
			t.Fatal(err)
		}
		if err := e.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, func() error { // Files are deleted asynchronously
		e.space.requestSample()
		d.mu.Lock()
		defer d.mu.Unlock()
		var walBytes int64
		for name, f := range d.files {
			if strings.HasSuffix(name, ".log") {
				walBytes += f.allocated
			}
		}
		if limit := d.size / 6; walBytes > limit {
			return fmt.Errorf("WAL files use %d of %d bytes", walBytes, d.size)
		}
		actual := d.usedByFiles - int64(e.space.ballast.Size())
		if used := e.Stats().UsedBytes; used < actual-1<<20 || used > actual+1<<20 {
			return fmt.Errorf("got UsedBytes %d, want about %d", used, actual)
		}
		return nil
	})
}

// Another process has filled the disk completely. A small or full store can still read, delete and
// reopen, and it accepts new data once the space is free.
func TestStoreWorksOnCompletelyFullDisk(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, dataSize := range []int{4 << 20, 64 << 20} {
		t.Run(fmt.Sprint(dataSize>>20, "MiB"), func(t *testing.T) {
			if dataSize > 4<<20 {
				testenv.SkipUnderRace(t, "too slow")
			}
			d := newSmallDisk(vfs.NewMem(), 64<<20)
			e := mustOpen(t, configOnDisk(d))
			client := newTestClient(t, e)
			if err := client.setValues("k", dataSize, 10_000); err != nil && !errors.Is(err, store.ErrFull) {
				t.Fatal(err)
			}
			keys := slices.Sorted(maps.Keys(client.ballots))
			for range 4 {
				d.setFreeBytes(0)
				for range len(keys) / 5 {
					client.retryWhileFull(func() error { return client.deleteAndPurge(keys[0]) })
					keys = keys[1:]
				}
				client.checkAll()
				d.setFreeBytes(0)
				mustClose(t, e)
				e = mustOpen(t, configOnDisk(d))
				client.e = e
				client.checkAll()
			}
			d.setFreeBytes(d.size)
			eventually(t, func() error { return client.setValues("new", 1<<20, 2000) })
			client.checkAll()
			mustClose(t, e)
		})
	}
}

// Another process immediately takes all space that the store frees. The store keeps its ballast and
// can delete every key.
func TestBallastSurvivesCompetingWriter(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	d := newSmallDisk(vfs.NewMem(), 64<<20)
	e := mustOpen(t, configOnDisk(d))
	defer mustClose(t, e)
	client := newTestClient(t, e)
	if err := client.setValues("k", testenv.ByTier(6, 20)<<20, 10_000); err != nil {
		t.Fatal(err)
	}
	d.setFreeBytes(0)
	d.mu.Lock()
	d.greedy = true
	d.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(client.ballots)) {
		client.retryWhileFull(func() error { return client.deleteAndPurge(key) })
	}
	client.checkAll()
	eventually(t, func() error {
		if size, want := int64(e.space.ballast.Size()), e.space.ballast.Target(); size < want/2 {
			return fmt.Errorf("the ballast has %d of %d bytes, want at least half", size, want)
		}
		return nil
	})
}

// Many small values are deleted but not purged. At first their tombstones need more space than the
// ballast has.
func TestManyDeletesOnAFullDisk(t *testing.T) {
	testenv.SkipIfShort(t)
	d := newSmallDisk(vfs.NewMem(), 32<<20)
	e := mustOpen(t, configOnDisk(d))
	defer mustClose(t, e)
	client := newTestClient(t, e)
	var keys []string
	for i := range testenv.ByTier(10_000, 80_000) {
		keys = append(keys, fmt.Sprint("k", i))
	}
	var seed [32]byte
	random := rand.NewChaCha8(seed)
	if err := client.writeRecords(keys, func(b kv.Ballot) store.Record {
		value := make([]byte, 100)
		_, _ = random.Read(value)
		return benchRecord(b, value)
	}); err != nil {
		t.Fatal(err)
	}
	for batch := range slices.Chunk(keys, 1000) {
		d.setFreeBytes(0)
		client.retryWhileFull(func() error {
			return client.writeRecords(batch, func(b kv.Ballot) store.Record {
				return store.Record{Ballot: b, Promise: b, Tombstone: true}
			})
		})
	}
	client.checkAll()
}

// Deletes must leave the space that their own compaction needs, however slow that compaction is.
func TestDeletesWaitForASlowRewrite(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem())) // This file system reports no usage, so the pressure stays set
	defer mustClose(t, e)
	e.db.isReclaiming.Store(true)
	e.space.pressure.Store(rewritePressure)
	if err := e.space.admitAny(); err != nil {
		t.Fatalf("the first delete: %v", err)
	}
	e.space.recordWritten(int64(e.space.ballast.MinFree()) + 1)
	if err := e.space.admitAny(); !errors.Is(err, store.ErrFull) {
		t.Fatalf("a delete during the rewrite returned %v, want ErrFull", err)
	}
	e.db.isReclaiming.Store(false)
	eventually(t, e.space.admitAny)
}

// Causal metadata holds siblings, so it counts as growth like a value. Writes that do not grow and
// deletes still work.
func TestCausalMetaCountsAsGrowth(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	client := newTestClient(t, e)
	write := func(value, metaLen int) error {
		return client.writeRecords([]string{"k"}, func(b kv.Ballot) store.Record {
			r := benchRecord(b, incompressibleBytes(value))
			r.CausalMeta = incompressibleBytes(metaLen)
			return r
		})
	}
	if err := write(10, 100); err != nil {
		t.Fatal(err)
	}
	e.space.full.Store(true) // This file system reports no usage, so the flag stays set
	if err := write(10, 101); !errors.Is(err, store.ErrFull) {
		t.Errorf("longer causal metadata: %v", err)
	}
	if err := write(11, 99); err != nil {
		t.Errorf("a longer value with shorter causal metadata: %v", err)
	}
	if err := client.writeRecords([]string{"k"}, func(b kv.Ballot) store.Record {
		return store.Record{Ballot: b, Promise: b, Tombstone: true, CausalMeta: incompressibleBytes(200)}
	}); err != nil {
		t.Errorf("a delete: %v", err)
	}
	client.checkAll()
}

// A rewrite frees deleted values in SSTables that Pebble would not compact.
func TestRewriteFreesDeletedValues(t *testing.T) {
	testenv.SkipIfShort(t)
	e := mustOpen(t, withInlineValues(configOnDisk(newSmallDisk(vfs.NewMem(), 64<<20))))
	defer mustClose(t, e)
	client := newTestClient(t, e)
	if err := client.setValues("k", 8<<20, 10_000); err != nil {
		t.Fatal(err)
	}
	if err := e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	if err := client.writeRecords(slices.Collect(maps.Keys(client.ballots)), func(b kv.Ballot) store.Record {
		return store.Record{Ballot: b, Promise: b, Tombstone: true}
	}); err != nil {
		t.Fatal(err)
	}
	e.reclaim.requestRewritePass()
	eventually(t, func() error {
		e.space.requestSample()
		if m := e.db.Metrics().Total(); m.TablesSize > 1<<20 {
			return fmt.Errorf("SSTables still use %d bytes", m.TablesSize)
		}
		return nil
	})
	client.checkAll()
}

func eventually(t *testing.T, f func() error) {
	t.Helper()
	var err error
	for deadline := time.Now().Add(5 * time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if err = f(); err == nil {
			return
		}
	}
	t.Fatal(err)
}

// A flush that started before Close and ran out of space is retried once.
func TestCloseRetriesOutOfSpaceFlushOnce(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	l := e.db.newEventListener()
	l.FlushBegin(pebble.FlushInfo{})
	e.db.guard.WaitForSpace.Store(false) // As Close does
	l.FlushEnd(pebble.FlushInfo{Err: syscall.ENOSPC})
	if e.health.hasFailed.Load() {
		t.Error("a flush that started before Close failed the store")
	}
	l.FlushBegin(pebble.FlushInfo{})
	l.FlushEnd(pebble.FlushInfo{Err: syscall.ENOSPC})
	if !e.health.hasFailed.Load() {
		t.Error("a flush that started during Close did not fail the store")
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
}

// During Open, a flush that runs out of space fails the store, because Open would hang. A
// compaction can be retried later.
func TestOpenFailsOnOutOfSpaceFlush(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	e.db.guard.WaitForSpace.Store(false) // As during Open
	e.db.onBackgroundError(syscall.ENOSPC)
	if e.health.hasFailed.Load() {
		t.Error("an out-of-space compaction failed the store")
	}
	e.db.onFlushEnd(pebble.FlushInfo{Err: syscall.ENOSPC})
	if !e.health.hasFailed.Load() {
		t.Error("an out-of-space flush did not fail the store")
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
}
