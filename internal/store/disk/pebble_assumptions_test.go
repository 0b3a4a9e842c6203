package disk

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/base/wait"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/test/testenv"
)

// The tests in this file run Pebble without the store, so that no workaround hides a change in its
// behavior. See pebbleAssumptions.

// pebbleTimeout ends a wait for Pebble. Only a failing test reaches it.
const pebbleTimeout = time.Minute

// fileOp is a call that Pebble has made to its file system.
type fileOp struct {
	kind       errorfs.OpKind
	name       string
	category   vfs.DiskWriteCategory
	offset     int64
	reachesEnd bool   // A read includes the last byte of the file
	data       []byte // The bytes that were read or written
}

func (op fileOp) isOn(kind errorfs.OpKind, suffix string) bool {
	return op.kind == kind && strings.HasSuffix(op.name, suffix)
}

// spyFS records Pebble's calls.
type spyFS struct {
	vfs.FS
	// These fields change only while Pebble is closed.
	onOp       func(fileOp) error // May be nil; its error fails the call
	extraNames []string           // Listed although they do not exist

	mu  sync.Mutex
	ops []fileOp
}

func (s *spyFS) record(op fileOp) error {
	s.mu.Lock()
	s.ops = append(s.ops, op)
	s.mu.Unlock()
	if s.onOp == nil {
		return nil
	}
	return s.onOp(op)
}

// takeOps returns the calls since the previous takeOps.
func (s *spyFS) takeOps() []fileOp {
	s.mu.Lock()
	defer s.mu.Unlock()
	ops := s.ops
	s.ops = nil
	return ops
}

func (s *spyFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.record(fileOp{kind: errorfs.OpCreate, name: name, category: c}); err != nil {
		return nil, err
	}
	f, err := s.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return spyFile{f, s, name}, nil
}

func (s *spyFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := s.record(fileOp{kind: errorfs.OpOpen, name: name}); err != nil {
		return nil, err
	}
	f, err := s.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return spyFile{f, s, name}, nil
}

func (s *spyFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.record(fileOp{kind: errorfs.OpReuseForWrite, name: name}); err != nil {
		return nil, err
	}
	return s.FS.ReuseForWrite(old, name, c)
}

func (s *spyFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	if err := s.record(fileOp{kind: errorfs.OpGetDiskUsage, name: dir}); err != nil {
		return vfs.DiskUsage{}, err
	}
	return s.FS.GetDiskUsage(dir)
}

func (s *spyFS) List(dir string) ([]string, error) {
	names, err := s.FS.List(dir)
	return append(names, s.extraNames...), err
}

func (s *spyFS) Unwrap() vfs.FS { return s.FS }

type spyFile struct {
	vfs.File
	fs   *spyFS
	name string
}

func (f spyFile) Write(p []byte) (int, error) {
	if err := f.fs.record(fileOp{kind: errorfs.OpFileWrite, name: f.name, data: bytes.Clone(p)}); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f spyFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	info, statErr := f.Stat()
	if statErr != nil {
		return 0, statErr
	}
	op := fileOp{kind: errorfs.OpFileReadAt, name: f.name, offset: off, data: bytes.Clone(p[:n])}
	op.reachesEnd = off+int64(n) == info.Size()
	if injected := f.fs.record(op); injected != nil {
		return 0, injected
	}
	return n, err
}

// barePebble is a Pebble database that separates values as the store does.
type barePebble struct {
	*pebble.DB
	t              *testing.T
	fs             *spyFS
	dir            layout.Directory // Bypasses fs
	options        *pebble.Options
	allowsRewrites atomic.Bool
}

// newBarePebble returns a closed database, whose options the test may change.
func newBarePebble(t *testing.T) *barePebble {
	mem := vfs.NewMem()
	p := &barePebble{t: t, fs: &spyFS{FS: mem}, dir: layout.Directory{FS: mem, Path: "db"}}
	p.options = &pebble.Options{
		FS:                 p.fs,
		FormatMajorVersion: pebble.FormatValueSeparation,
		Logger:             quietLogger{},
		EventListener:      new(pebble.EventListener),
	}
	p.options.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		policy := pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           minSeparatedBytes,
			MaxBlobReferenceDepth: maxBlobDepth,
			TargetGarbageRatio:    1,
		}
		if p.allowsRewrites.Load() {
			policy.TargetGarbageRatio = 0
		}
		return policy
	}
	t.Cleanup(p.close)
	return p
}

func (p *barePebble) open() {
	p.t.Helper()
	db, err := pebble.Open(p.dir.Path, p.options)
	check(p.t, err)
	p.DB = db
}

func (p *barePebble) close() {
	p.t.Helper()
	if db := p.DB; db != nil {
		p.DB = nil
		check(p.t, db.Close())
	}
}

// flushKeys writes values of one size, and flushes them.
func (p *barePebble) flushKeys(keys []string, size int) {
	p.t.Helper()
	for _, key := range keys {
		check(p.t, p.Set([]byte(key), incompressibleBytes(size), pebble.NoSync))
	}
	check(p.t, p.Flush())
}

func (p *barePebble) compactAll() error {
	return p.Compact(p.t.Context(), []byte{0}, []byte{0xff}, false)
}

// createGarbage leaves n blob files in which half of the values are unreferenced.
func (p *barePebble) createGarbage(n int) {
	p.t.Helper()
	const keysPerFile = 20
	for i := range n {
		p.flushKeys(numberedKeys(i*keysPerFile, (i+1)*keysPerFile, 1), 1000)
	}
	p.flushKeys(numberedKeys(0, n*keysPerFile, 2), 1)
	check(p.t, p.compactAll())
}

// startRewrites lets Pebble rewrite blob files, as reclaimer.limitBlobGarbage does.
func (p *barePebble) startRewrites() {
	p.allowsRewrites.Store(true)
	check(p.t, p.NewSnapshot().Close())
}

func (p *barePebble) awaitRewrites(n int64) {
	p.t.Helper()
	eventually(p.t, func() error {
		if done := p.Metrics().Compact.BlobFileRewriteCount; done < n {
			return fmt.Errorf("only %d of %d blob files were rewritten", done, n)
		}
		return nil
	})
}

func (p *barePebble) listFiles() pebblefmt.Files {
	names, err := p.dir.List()
	check(p.t, err)
	return pebblefmt.ClassifyFiles(names)
}

// The value sizes put the footer at the start, in the middle and across the end of Pebble's buffer.
func TestPebbleLastBlobWriteIsRecognizable(t *testing.T) {
	testenv.SkipIfShort(t) // Its 300 flushes are slow under the race detector
	p := newBarePebble(t)
	p.options.DisableAutomaticCompactions = true
	p.options.L0StopWritesThreshold = 1000 // Each flush adds a sublevel
	p.open()
	sizes := []int{minSeparatedBytes, 100 << 10}
	for size := 3900; size <= 4200; size++ {
		sizes = append(sizes, size)
	}
	fullLastWrites := 0
	for _, size := range sizes {
		p.flushKeys([]string{"key"}, size)
		writes := slices.DeleteFunc(p.fs.takeOps(), func(op fileOp) bool { return !op.isOn(errorfs.OpFileWrite, ".blob") })
		if len(writes) == 0 {
			t.Fatalf("a value of %d bytes was not separated", size)
		}
		for i, op := range writes {
			isLast := i == len(writes)-1
			if pebblefs.MayEndBlobFile(op.data) != isLast {
				t.Fatalf("value of %d bytes: write %d of %d has %d bytes, and is misjudged", size, i+1, len(writes), len(op.data))
			}
			if isLast && len(op.data) >= blockSize {
				fullLastWrites++
			}
		}
	}
	if fullLastWrites == 0 {
		t.Error("no last write filled Pebble's buffer, so the test did not cover the magic number")
	}
}

// BlobFS lists a missing blob file, so that Pebble opens it and passes the error on to the reader.
func TestPebbleOpensOnlyListedBlobFiles(t *testing.T) {
	errLost := errors.New("the blob file is lost")
	for _, isListed := range []bool{true, false} {
		p := newBarePebble(t)
		p.open()
		p.flushKeys([]string{"key"}, 1000)
		p.close()
		name := pebblefmt.BlobName(p.listFiles().Blobs[0])
		check(t, p.dir.Remove(name))
		if isListed {
			p.fs.extraNames = []string{name}
		}
		var wasOpened atomic.Bool
		p.fs.onOp = func(op fileOp) error {
			if !op.isOn(errorfs.OpOpen, name) {
				return nil
			}
			wasOpened.Store(true)
			return errLost
		}
		p.open()
		err := readFirstValue(t, p.DB)
		if wasOpened.Load() != isListed || errors.Is(err, errLost) != isListed {
			t.Errorf("listed: %t, opened: %t, error: %v", isListed, wasOpened.Load(), err)
		}
	}
}

// readFirstValue returns the error of reading the first key's value. It turns a panic into an error.
func readFirstValue(t *testing.T, db *pebble.DB) (err error) {
	it, err := db.NewIter(nil)
	check(t, err)
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
		_ = it.Close() // It may repeat the error
	}()
	if !it.First() {
		t.Fatalf("the database is empty: %v", it.Error())
	}
	value := it.LazyValue()
	_, _, err = value.Value(nil)
	return err
}

// The file system wrappers verify the checksum at the end of each read.
func TestPebbleReadsWholeBlocks(t *testing.T) {
	p := newBarePebble(t)
	p.open()
	p.flushKeys(numberedKeys(1000, 3000, 1), 100)
	p.flushKeys(numberedKeys(3000, 3010, 1), 100<<10)
	p.createGarbage(1)
	p.startRewrites()
	p.awaitRewrites(1)
	p.close()
	p.open() // Nothing is cached
	it, err := p.NewIter(nil)
	check(t, err)
	for it.First(); it.Valid(); it.Next() {
		_, err := it.ValueAndErr()
		check(t, err)
	}
	check(t, it.Close())
	p.close()

	blockReads := map[string]int{}
	for _, op := range p.fs.takeOps() {
		isBlob := op.isOn(errorfs.OpFileReadAt, ".blob")
		if !isBlob && !op.isOn(errorfs.OpFileReadAt, ".sst") {
			continue
		}
		var isValid bool
		switch {
		case !op.reachesEnd:
			blockReads[path.Ext(op.name)]++
			isValid = len(op.data) >= block.TrailerLen && pebblefmt.HasValidChecksum(op.data)
		case isBlob:
			_, isValid = pebblefmt.ParseBlobFooter(op.data)
		default: // tableReader must not take the footer for a block
			isValid = len(op.data) < pebblefs.MinVerifiedBlock
		}
		if !isValid {
			t.Errorf("%s: the %d bytes at offset %d are neither a block nor the footer", op.name, len(op.data), op.offset)
		}
	}
	if blockReads[".sst"] == 0 || blockReads[".blob"] == 0 {
		t.Errorf("got block reads %v, want some of each kind of file", blockReads)
	}
}

func TestPebbleWriteCategories(t *testing.T) {
	p := newBarePebble(t)
	p.open()
	expectCreated := func(suffix string, want vfs.DiskWriteCategory, ops []fileOp) {
		t.Helper()
		var got []vfs.DiskWriteCategory
		for _, op := range ops {
			if op.isOn(errorfs.OpCreate, suffix) {
				got = append(got, op.category)
			}
		}
		if !slices.Contains(got, want) {
			t.Errorf("%s files were created with the categories %q, want %q", suffix, got, want)
		}
	}
	p.flushKeys([]string{"key"}, 1000)
	ops := p.fs.takeOps()
	expectCreated(".sst", pebblefs.FlushCategory, ops)
	expectCreated(".blob", pebblefs.FlushCategory, ops)

	p.createGarbage(1)
	expectCreated(".sst", pebblefs.CompactionCategory, p.fs.takeOps())

	p.startRewrites()
	p.awaitRewrites(1)
	expectCreated(".blob", pebblefs.BlobRewriteCategory, p.fs.takeOps())
}

func TestPebbleCleanerDisablesWALRecycling(t *testing.T) {
	run := func(cleaner pebble.Cleaner) (isRecycled bool, names []string) {
		p := newBarePebble(t)
		p.options.Cleaner = cleaner
		p.open()
		for range 4 {
			p.flushKeys([]string{"key"}, 1)
		}
		p.TestOnlyWaitForCleaning()
		p.close()
		names, err := p.dir.List()
		check(t, err)
		isRecycled = slices.ContainsFunc(p.fs.takeOps(), func(op fileOp) bool { return op.kind == errorfs.OpReuseForWrite })
		return isRecycled, names
	}
	if isRecycled, _ := run(pebble.DeleteCleaner{}); !isRecycled {
		t.Error("Pebble recycled no WAL with its default cleaner, so the test did not cover recycling")
	}
	isRecycled, names := run(pebblefs.NoRecycleCleaner{})
	if isRecycled || len(pebblefmt.ClassifyFiles(names).WALs) != 1 || slices.Contains(names, "archive") {
		t.Errorf("recycled: %t, files: %v; want all obsolete WALs deleted", isRecycled, names)
	}
}

// A compaction that fails before it creates an SSTable still queries the disk usage.
func TestPebbleCompactionCanWaitWithoutLock(t *testing.T) {
	errUnreadable := errors.New("the block is unreadable")
	p := newBarePebble(t)
	p.options.DisableAutomaticCompactions = true
	var isCompacting, failsReads atomic.Bool
	var tables, queries atomic.Int64
	expectUnlocked := func(calls *atomic.Int64, where string) {
		if !isCompacting.Load() {
			return
		}
		calls.Add(1)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = p.NewSnapshot().Close() // Needs Pebble's lock, and cannot fail
		}()
		if !wait.Receive(done, pebbleTimeout) {
			t.Errorf("Pebble holds its lock when a compaction %s", where)
		}
	}
	events := p.options.EventListener
	events.CompactionBegin = func(pebble.CompactionInfo) { isCompacting.Store(true) }
	events.CompactionEnd = func(pebble.CompactionInfo) { isCompacting.Store(false) }
	events.TableCreated = func(pebble.TableCreateInfo) { expectUnlocked(&tables, "creates an SSTable") }
	p.fs.onOp = func(op fileOp) error {
		if op.kind == errorfs.OpGetDiskUsage {
			expectUnlocked(&queries, "queries the disk usage")
		}
		isFirstBlock := op.isOn(errorfs.OpFileReadAt, ".sst") && op.offset == 0
		if isFirstBlock && failsReads.Load() {
			return errUnreadable
		}
		return nil
	}
	p.open()
	for range 2 {
		p.flushKeys(numberedKeys(0, 10, 1), 10)
	}
	p.TestOnlyWaitForCleaning() // A file deletion also queries the disk usage

	failsReads.Store(true)
	if err := p.compactAll(); !errors.Is(err, errUnreadable) {
		t.Fatalf("got %v, want the read error", err)
	}
	if tables.Load() != 0 || queries.Load() == 0 {
		t.Errorf("the failed compaction created %d SSTables and made %d queries, want only a query", tables.Load(), queries.Load())
	}

	failsReads.Store(false)
	check(t, p.compactAll())
	if tables.Load() == 0 {
		t.Error("the successful compaction reported no SSTable")
	}
}

func TestPebbleRewritesOneBlobFileAtATime(t *testing.T) {
	const files = 3
	p := newBarePebble(t)
	p.options.CompactionConcurrencyRange = func() (int, int) { return files, files }
	var running atomic.Int64
	var hasOutput atomic.Bool
	p.options.EventListener.BlobFileRewriteBegin = func(pebble.BlobFileRewriteInfo) {
		hasOutput.Store(false)
		if n := running.Add(1); n > 1 {
			t.Errorf("%d rewrites run at once", n)
		}
	}
	p.options.EventListener.BlobFileRewriteEnd = func(pebble.BlobFileRewriteInfo) { running.Add(-1) }
	blocked, resume := wait.NewSignal(), make(chan struct{})
	p.fs.onOp = func(op fileOp) error {
		usesInput := op.isOn(errorfs.OpOpen, ".blob") || op.isOn(errorfs.OpFileReadAt, ".blob")
		switch {
		case running.Load() == 0:
		case op.isOn(errorfs.OpCreate, ".blob"):
			hasOutput.Store(true)
			blocked.Notify()
			<-resume
		case usesInput && !hasOutput.Load():
			t.Errorf("a rewrite uses %s before it creates its output", op.name)
		}
		return nil
	}
	p.open()
	p.createGarbage(files)

	p.startRewrites()
	if !wait.Receive(blocked, pebbleTimeout) {
		t.Error("no rewrite has started")
	}
	p.startRewrites() // Gives Pebble the chance to start a second one
	release := sync.OnceFunc(func() { close(resume) })
	defer release()
	// A compaction of SSTables may still be in progress. It ends by itself, whereas a second rewrite would block.
	eventually(t, func() error {
		if n := p.Metrics().Compact.NumInProgress; n != 1 {
			return fmt.Errorf("%d compactions are in progress, want 1", n)
		}
		return nil
	})
	release()
	p.awaitRewrites(files)
}

func TestPebbleDurableIteratorReadsOnlySSTables(t *testing.T) {
	p := newBarePebble(t)
	listKeys := func() (keys []string) {
		it, err := p.NewIter(&tablesOnly)
		if err != nil {
			t.Error(err)
			return nil
		}
		for it.First(); it.Valid(); it.Next() {
			keys = append(keys, string(it.Key()))
		}
		if err := it.Close(); err != nil {
			t.Error(err)
		}
		return keys
	}
	atFlushEnd := make(chan []string, 2)
	p.options.EventListener.FlushEnd = func(pebble.FlushInfo) { atFlushEnd <- listKeys() }
	expectKey := func(when string, got []string, want string) {
		t.Helper()
		if !slices.Equal(got, []string{want}) {
			t.Errorf("%s: got the keys %q, want %q", when, got, want)
		}
	}
	p.open()
	p.flushKeys([]string{"old"}, 1)
	expectKey("at the end of the first flush", <-atFlushEnd, "old")

	// These writes are durable too, but only in the WAL.
	check(t, p.Delete([]byte("old"), pebble.Sync))
	check(t, p.Set([]byte("new"), nil, pebble.Sync))
	expectKey("before the second flush", listKeys(), "old")

	check(t, p.Flush())
	expectKey("at the end of the second flush", <-atFlushEnd, "new")
}

// A normal Open would write a new manifest and WAL, and delete the SSTable that the manifest does not list.
func TestPebbleReadOnlyOpenWritesNothing(t *testing.T) {
	p := newBarePebble(t)
	p.open()
	p.flushKeys([]string{string(layout.FormatKey)}, 1)
	check(t, p.Set(layout.CountsKey, nil, pebble.Sync))
	p.close()
	check(t, p.dir.WriteFile(pebblefmt.TableName(999), []byte("unlisted")))

	readOnly := errorfs.Wrap(p.dir.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if isWriteOp(op) {
			t.Errorf("operation %v changes %s", op.Kind, op.Path)
		}
		return nil
	}))
	raw, err := salvage.ReadFlushedMetadata(layout.Directory{FS: readOnly, Path: p.dir.Path})
	check(t, err)
	if _, ok := raw[string(layout.FormatKey)]; !ok || len(raw) != 1 {
		t.Errorf("got the metadata %q, want only the flushed key", raw)
	}
}
