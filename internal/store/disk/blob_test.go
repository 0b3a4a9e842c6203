package disk

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// blobStore is a store with value separation and small memtables, and a model of its records.
type blobStore struct {
	*testClient
	mem  *vfs.MemFS
	disk *smallDisk
	cfg  Config
}

func openBlobStore(t *testing.T) *blobStore {
	s := &blobStore{mem: vfs.NewMem()}
	s.disk = newSmallDisk(s.mem, 64<<20)
	s.cfg = configOnDisk(s.disk)
	s.cfg.CacheBytes = 1
	s.testClient = newTestClient(t, mustOpen(t, s.cfg))
	t.Cleanup(func() { mustClose(t, s.e) })
	return s
}

// valueFor returns a value of about 1 kB that differs for each key and ballot.
func valueFor(key string, b kv.Ballot) []byte {
	rng := rand.New(rand.NewPCG(testHash(key), uint64(b)))
	value := make([]byte, 600+rng.IntN(800))
	for i := range value {
		value[i] = byte(rng.Uint32())
	}
	return value
}

func locateKey(key string) (kv.Bucket, uint64) {
	return kv.Bucket(testHash(key) % storetest.Buckets), testHash(key)
}

func numberedKeys(from, to, step int) (keys []string) {
	for i := from; i < to; i += step {
		keys = append(keys, fmt.Sprint("key", i))
	}
	return keys
}

func (s *blobStore) setKeys(keys []string) {
	s.t.Helper()
	next := 0
	if err := s.writeRecords(keys, func(b kv.Ballot) store.Record {
		next++
		return benchRecord(b, valueFor(keys[next-1], b))
	}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *blobStore) deleteKeys(keys []string) {
	s.t.Helper()
	if err := s.writeRecords(keys, func(b kv.Ballot) store.Record { return store.Record{Ballot: b, Promise: b, Tombstone: true} }); err != nil {
		s.t.Fatal(err)
	}
}

// compactAll moves all data to the last level. One call of Compact may not suffice, because it chooses its
// levels when it begins. An automatic compaction can then fill the last level, and the rest lands above it.
func (s *blobStore) compactAll() {
	s.t.Helper()
	eventually(s.t, func() error {
		if err := s.e.db.Compact(s.t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
			s.t.Fatal(err)
		}
		levels := &s.e.db.Metrics().Levels
		for level := range bottomLevel {
			if n := levels[level].TablesCount; n > 0 {
				return fmt.Errorf("level %d has %d SSTables", level, n)
			}
		}
		return nil
	})
}

// restart closes the store, runs change and opens the store again.
func (s *blobStore) restart(change func()) {
	mustClose(s.t, s.e)
	change()
	s.e = mustOpen(s.t, s.cfg)
}

// checkValues verifies every key and returns those that are corrupt.
func (s *blobStore) checkValues() (corrupt []string) {
	s.t.Helper()
	return s.checkSample(1)
}

// checkSample is like checkValues, for one in n keys. n must be odd, so that all buckets have some.
func (s *blobStore) checkSample(n uint64) (corrupt []string) {
	s.t.Helper()
	for key, want := range s.ballots {
		b, hash := locateKey(key)
		if hash%n != 0 {
			continue
		}
		switch r, value, err := s.e.Get(b, hash, []byte(key), nil, store.NoAccess); {
		case errors.Is(err, store.ErrCorrupt):
			corrupt = append(corrupt, key)
		case err != nil || r.Record.Ballot != want || !r.Record.Tombstone && !bytes.Equal(value, valueFor(key, want)):
			s.t.Fatalf("%s has ballot %v and %d bytes, want ballot %v: %v", key, r.Record.Ballot, len(value), want, err)
		}
	}
	slices.Sort(corrupt)
	return corrupt
}

// expectIntact reads only a sample in a reduced run. Under the race detector, Pebble records a stack
// trace for each file that a read uses.
func (s *blobStore) expectIntact() {
	s.t.Helper()
	if corrupt := s.checkSample(testenv.Reduce[uint64](1, 7)); len(corrupt) > 0 {
		s.t.Fatalf("%d records are corrupt", len(corrupt))
	}
}

// listFiles returns the sorted paths and the total size of the files with a suffix.
func (s *blobStore) listFiles(suffix string) (paths []string, size int64) {
	s.disk.mu.Lock()
	defer s.disk.mu.Unlock()
	for path, f := range s.disk.files {
		if strings.HasSuffix(path, suffix) {
			paths, size = append(paths, path), size+f.allocated
		}
	}
	slices.Sort(paths)
	return paths, size
}

// awaitDataSize waits until the SSTables and blob files use at most limit bytes.
func (s *blobStore) awaitDataSize(limit int64) {
	s.t.Helper()
	eventually(s.t, func() error {
		s.e.space.requestSample()
		_, tables := s.listFiles(".sst")
		if _, blobs := s.listFiles(".blob"); tables+blobs > limit {
			return fmt.Errorf("SSTables use %d bytes and blob files %d, want at most %d in total", tables, blobs, limit)
		}
		return nil
	})
}

// The large values in the SSTables of an old store stay readable when compactions merge them with separated ones.
func TestInlineValuesStayReadable(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openBlobStore(t)
	current := s.cfg
	s.restart(func() { s.cfg = withInlineValues(current) })
	s.setKeys(numberedKeys(0, 3000, 1))
	s.compactAll()
	if blobs, _ := s.listFiles(".blob"); len(blobs) > 0 {
		t.Fatalf("the store wrote %v too early", blobs)
	}
	s.restart(func() { s.cfg = current })
	s.setKeys(numberedKeys(3000, 3400, 1))
	s.compactAll()
	s.restart(func() {})
	s.expectIntact()
}

// Compactions do not copy separated values, and UsedBytes includes them after a restart.
func TestSeparatedValuesAreWrittenOnce(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 6000, 1))
	s.compactAll()
	if total := s.e.db.Metrics().Total(); total.BlobBytesCompacted > total.BlobBytesFlushed || total.BlobBytesFlushed < 5<<20 {
		t.Errorf("flushes wrote %d bytes to blob files and all jobs %d", total.BlobBytesFlushed, total.BlobBytesCompacted)
	}
	s.restart(func() {})
	if _, size := s.listFiles(".blob"); s.e.Stats().UsedBytes < size*9/10 {
		t.Errorf("UsedBytes is %d with %d bytes of blob files", s.e.Stats().UsedBytes, size)
	}
}

// Values stay correct while their blob files are rewritten repeatedly, and garbage stays bounded.
func TestBlobRewritesKeepValues(t *testing.T) {
	testenv.SkipIfShort(t)
	s, rng := openBlobStore(t), rand.New(rand.NewPCG(1, 2))
	keys := numberedKeys(0, 2500, 1)
	s.setKeys(keys)
	for round := range seedCount(40, 6) {
		rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		s.setKeys(keys[:700])
		s.deleteKeys(keys[700:900])
		s.awaitDataSize(s.e.Stats().Bytes*5/4 + 600<<10)
		if round%3 == 1 {
			s.restart(func() {})
		}
		s.expectIntact()
	}
	checkCounts(t, s.e)
}

// A damaged blob file makes its records corrupt, never absent. Once they are restored, the file is
// deleted.
func TestDamagedBlobFile(t *testing.T) {
	testenv.SkipIfShort(t)
	flipBit := func(offset func(size int) int) func(*blobStore, string) error {
		return func(s *blobStore, path string) error {
			data, err := s.mem.UnsafeGetFileDataBuffer(path)
			if err == nil {
				data[offset(len(data))] ^= 4
			}
			return err
		}
	}
	for name, damage := range map[string]func(*blobStore, string) error{
		"value block": flipBit(func(size int) int { return size / 2 }),
		"index block": flipBit(func(size int) int { return size - pebblefmt.BlobFooterSize - 8 }),
		"footer":      flipBit(func(size int) int { return size - 20 }),
		"missing":     func(s *blobStore, path string) error { return s.disk.Remove(path) },
		"empty": func(s *blobStore, path string) error {
			f, err := s.disk.Create(path, vfs.WriteCategoryUnspecified)
			if err != nil {
				return err
			}
			return f.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "value block" {
				testenv.SkipIfShort(t)
			}
			s := openBlobStore(t)
			s.setKeys(numberedKeys(0, 1500, 1))
			s.compactAll()
			blobs, _ := s.listFiles(".blob")
			s.restart(func() {
				if err := damage(s, blobs[0]); err != nil {
					t.Fatal(err)
				}
			})
			corrupt := s.checkValues()
			if len(corrupt) == 0 || len(corrupt) > 500 {
				t.Fatalf("%d records are corrupt", len(corrupt))
			}
			if n := s.e.Stats().MissingFiles; (n == 1) != (name == "missing" || name == "empty") {
				t.Errorf("%d files are reported as missing", n)
			}
			s.checkScansReport(corrupt)
			// Leave mostly garbage, so that Pebble wants to rewrite the file while it is in use. The
			// deletes come last, because the store tolerates the garbage of the restored keys alone.
			s.restoreKeys(corrupt[1:])
			s.deleteKeys(slices.DeleteFunc(numberedKeys(0, 1500, 1), func(key string) bool {
				return testHash(key)%5 == 0 || slices.Contains(corrupt, key)
			}))
			eventually(t, func() error {
				s.forceBlobRewrite()
				if s.e.space.requestSample(); s.e.db.rewrites.pausedUntil.Load() == nil {
					return errors.New("no rewrite was refused")
				}
				return nil
			})
			if got := s.checkValues(); !slices.Equal(got, corrupt[:1]) {
				t.Fatalf("%v are corrupt, want %v", got, corrupt[:1])
			}
			s.restoreKeys(corrupt[:1])
			eventually(t, func() error {
				s.forceBlobRewrite()
				s.e.space.requestSample()
				m := s.e.db.Metrics().BlobFiles
				if now, _ := s.listFiles(".blob"); slices.Contains(now, blobs[0]) || len(now) != int(m.LiveCount) || s.e.Stats().MissingFiles > 0 {
					return fmt.Errorf("Pebble has %d blob files and the directory has %v", m.LiveCount, now)
				}
				return nil
			})
			s.expectIntact()
			checkCounts(t, s.e)
		})
	}
}

// checkScansReport checks that scans report exactly the corrupt keys, and yield all other keys.
func (s *blobStore) checkScansReport(corrupt []string) {
	s.t.Helper()
	var reported []string
	scanned := 0
	for b := range kv.Bucket(storetest.Buckets) {
		for entry, err := range s.e.Scan(b) {
			if scanned++; errors.Is(err, store.ErrCorrupt) {
				reported = append(reported, string(entry.Key))
			}
		}
	}
	if slices.Sort(reported); !slices.Equal(reported, corrupt) || scanned != len(s.ballots) {
		s.t.Errorf("scans yield %d of %d records, and report %d of %d corrupt ones", scanned, len(s.ballots), len(reported), len(corrupt))
	}
}

// restoreKeys replaces corrupt records as a repair does. A plain write must not take them for absent.
func (s *blobStore) restoreKeys(keys []string) {
	s.t.Helper()
	done := newWaiter()
	for _, key := range keys {
		b, hash := locateKey(key)
		w := store.Write{Bucket: b, Hash: hash, Key: []byte(key), Record: benchRecord(s.ballots[key], valueFor(key, s.ballots[key])), Callback: done}
		if s.e.Write(&w); !errors.Is(done.wait(), store.ErrCorrupt) && !errors.Is(w.Err, store.ErrConflict) { // The header may be intact
			s.t.Fatalf("writing over the corrupt %s: %v", key, w.Err)
		}
		w.ReplaceCorrupt = true
		if s.e.Write(&w); done.wait() != nil {
			s.t.Fatalf("restoring %s: %v", key, w.Err)
		}
	}
}

// A compaction that copies values fails if one is unreadable, and does not stop the store.
func TestCompactionOfMissingValuesFails(t *testing.T) {
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 1000, 1))
	s.compactAll()
	blobs, _ := s.listFiles(".blob")
	s.restart(func() {
		if err := s.disk.Remove(blobs[0]); err != nil {
			t.Fatal(err)
		}
		s.cfg.testBlobDepth = 1
	})
	corrupt := s.checkValues()
	s.setKeys(numberedKeys(1000, 1100, 1))
	if err := s.e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); !pebblefs.IsCorruption(err) {
		t.Errorf("the compaction returned %v", err)
	}
	s.restoreKeys(corrupt)
	s.compactAll()
	s.expectIntact()
}

// With the default sizes, 32 GB of values need no second copy, and the references fit into memory.
func TestBlobDepth(t *testing.T) {
	const tablesFor32GB, flushesFor32GB = 1800, 1200
	if depth := blobDepthFor(tablesFor32GB, defaultSizes.memTable); depth < flushesFor32GB {
		t.Errorf("the depth at 32 GB is %d", depth)
	}
	for tables := int64(1); tables < 50_000; tables *= 3 {
		if n := tables * blobDepthFor(tables, defaultSizes.memTable); n*40 > 128<<20 {
			t.Errorf("%d SSTables may have %d references", tables, n)
		}
	}
}

// Dropping a bucket keeps the counts exact if its values are lost.
func TestDropWithMissingBlobFile(t *testing.T) {
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 1000, 1))
	s.compactAll()
	blobs, _ := s.listFiles(".blob")
	s.restart(func() {
		if err := s.disk.Remove(blobs[0]); err != nil {
			t.Fatal(err)
		}
	})
	for b := range kv.Bucket(storetest.Buckets) {
		mustDrop(t, s.e, b)
		maps.DeleteFunc(s.ballots, func(key string, _ kv.Ballot) bool { bucket, _ := locateKey(key); return bucket == b })
		if items := s.e.Stats().Items; items != int64(len(s.ballots)) {
			t.Fatalf("%d items after dropping bucket %d, want %d", items, b, len(s.ballots))
		}
	}
	checkCounts(t, s.e)
}

// Cutting a range out of SSTables that reference blob files keeps the other values.
func TestExciseWithSeparatedValues(t *testing.T) {
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 2000, 1))
	s.compactAll()
	from, to := layout.BucketRange(3)
	levels, err := s.e.db.SSTables(pebble.WithKeyRangeFilter(from, to))
	if !slices.ContainsFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool { return bytes.Compare(t.Smallest.UserKey, from) < 0 }) {
		t.Fatalf("no SSTable needs to be cut: %v", err)
	}
	dropped, err := s.e.db.countBucket(3)
	if err == nil {
		err = s.e.commits.runExclusive(func() error { return s.e.deleteBucket(3, dropped, true) })
	}
	if err != nil {
		t.Fatal(err)
	}
	maps.DeleteFunc(s.ballots, func(key string, _ kv.Ballot) bool { b, _ := locateKey(key); return b == 3 })
	s.restart(func() {})
	s.expectIntact()
	checkCounts(t, s.e)
}

// A rewrite that runs out of space leaves no file behind, and succeeds later.
func TestFailedBlobRewriteIsRetried(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openBlobStore(t)
	s.disk.mu.Lock()
	s.disk.size = 1 << 30 // Allows blob files of several buffers
	s.disk.mu.Unlock()
	s.restart(func() { s.cfg.ReserveBytes = 1 }) // No ballast, so a rewrite ends at its first error
	s.setKeys(numberedKeys(0, 6000, 1))
	s.compactAll()
	// A small file has only a last write, which waits for space. Its retry must therefore succeed.
	hasFailed := map[string]bool{}
	s.disk.mu.Lock()
	s.disk.failAlloc = func(name string) bool {
		isFirstWrite := !hasFailed[name]
		hasFailed[name] = true
		return isFirstWrite && strings.HasSuffix(name, ".blob")
	}
	s.disk.mu.Unlock()
	s.deleteKeys(numberedKeys(0, 6000, 2))
	// A pass may start before the last deletes. The store would tolerate their shadowed values in addition to the
	// unreferenced ones, and the limit below allows only for the latter.
	s.compactAll()
	eventually(t, func() error {
		s.e.space.requestSample()
		if blobs, _ := s.listFiles(".blob"); !s.e.db.rewrites.isPaused() || len(blobs) != int(s.e.db.Metrics().BlobFiles.LiveCount) {
			return fmt.Errorf("the directory has %d blob files; paused: %t", len(blobs), s.e.db.rewrites.isPaused())
		}
		return nil
	})
	s.failBlobWrites(false)
	s.awaitDataSize(5500 << 10)
	s.expectIntact()
}

// forceBlobRewrite makes Pebble rewrite a blob file even if the store tolerates its garbage.
// Otherwise the few files with the least garbage remain, and flush timing decides which those are.
func (s *blobStore) forceBlobRewrite() {
	s.e.db.blobs.setGarbageRatio(0)
	_ = s.e.db.NewSnapshot().Close() // Makes Pebble pick a compaction
}

func (s *blobStore) failBlobWrites(fail bool) {
	s.disk.mu.Lock()
	defer s.disk.mu.Unlock()
	s.disk.failAlloc = func(name string) bool { return fail && strings.HasSuffix(name, ".blob") }
}

// The end of a blob file waits for free space, also if releasing the ballast does not help.
func TestEndOfBlobFileWaitsForSpace(t *testing.T) {
	t.Run("without ballast", func(t *testing.T) { testEndOfBlobFileWaitsForSpace(t, 1) })
	t.Run("with ballast", func(t *testing.T) { testEndOfBlobFileWaitsForSpace(t, 0) })
}

// lineCounter counts the lines of a log.
type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}

func testEndOfBlobFileWaitsForSpace(t *testing.T, reserveBytes int64) {
	s := openBlobStore(t)
	var warnings lineCounter
	s.restart(func() {
		s.cfg.ReserveBytes = reserveBytes
		s.cfg.Log = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	})
	s.setKeys(numberedKeys(0, 10, 1))
	s.failBlobWrites(true)
	flushed, err := s.e.db.AsyncFlush()
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		if warnings.Load() == 0 {
			return errors.New("the flush is not waiting")
		}
		return nil
	})
	s.failBlobWrites(false)
	<-flushed
	s.restart(func() {})
	s.expectIntact()
}

// An I/O error at any step of writing a blob file stops the store and loses no acknowledged write.
func TestBlobWriteFaults(t *testing.T) {
	for step := int64(1); ; step++ {
		var steps atomic.Int64
		mem := vfs.NewMem()
		cfg := testConfig(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if strings.HasSuffix(op.Path, ".blob") && isWriteOp(op) && op.Kind != errorfs.OpRemove && steps.Add(1) == step {
				return syscall.EIO
			}
			return nil
		})))
		s := &blobStore{testClient: newTestClient(t, mustOpen(t, cfg))}
		s.setKeys(numberedKeys(0, 150, 1))
		if err := s.e.db.Flush(); err != nil {
			t.Fatal(err)
		}
		injected := steps.Load() >= step
		if err := s.e.Close(); errors.Is(err, store.ErrFailed) != injected {
			t.Errorf("step %d: injected: %t, but Close returned %v", step, injected, err)
		}
		s.e = mustOpen(t, testConfig(mem))
		s.expectIntact()
		mustClose(t, s.e)
		if !injected {
			if step < 4 {
				t.Errorf("only %d steps were tested", step-1)
			}
			return
		}
	}
}
