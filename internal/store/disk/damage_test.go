package disk

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// fileSet holds the files of a file system by path.
type fileSet map[string][]byte

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// readFileSet returns all files below "data". A directory has a trailing slash.
func readFileSet(t *testing.T, mem vfs.FS) fileSet {
	files := fileSet{}
	for dirs := []layout.Directory{{FS: mem, Path: "data"}}; len(dirs) > 0; dirs = dirs[1:] {
		names, err := dirs[0].List()
		check(t, err)
		for _, name := range names {
			path := dirs[0].Join(name)
			info, err := mem.Stat(path)
			if check(t, err); info.IsDir() {
				files[path+"/"], dirs = nil, append(dirs, dirs[0].Child(name))
				continue
			}
			files[path], err = dirs[0].ReadFile(name)
			check(t, err)
		}
	}
	return files
}

func (files fileSet) mount(t *testing.T) *vfs.MemFS {
	mem := vfs.NewCrashableMem()
	check(t, layout.Directory{FS: mem, Path: "data"}.Create())
	for path, data := range files {
		dir := layout.Directory{FS: mem, Path: filepath.Dir(path)}
		if check(t, dir.Create()); !strings.HasSuffix(path, "/") {
			check(t, errors.Join(dir.WriteFile(filepath.Base(path), data), dir.Sync()))
		}
	}
	return mem
}

// replaceMatching returns a copy in which the files whose path contains part come from other.
func (files fileSet) replaceMatching(part string, other fileSet) fileSet {
	out := maps.Clone(files)
	maps.DeleteFunc(out, func(path string, _ []byte) bool { return strings.Contains(path, part) })
	for path, data := range other {
		if strings.Contains(path, part) {
			out[path] = data
		}
	}
	return out
}

func nodeConfig(fsys vfs.FS, minGeneration uint64) Config {
	cfg := testConfig(fsys)
	cfg.Dir, cfg.SyncedFile, cfg.MinGeneration = "data/store", "data/synced", minGeneration
	cfg.CacheBytes, cfg.MemTableBytes, cfg.testBootID = 1, 1<<20, []byte("boot")
	return cfg
}

// storeHistory is a store with SSTables on two levels, blob files and unflushed writes.
type storeHistory struct {
	old     fileSet // An earlier state of the same generation
	files   fileSet
	ballots map[string]kv.Ballot // 0 for the keys of a dropped bucket
}

const (
	historyMinBallot = 77
	droppedBucket    = 5
)

var historyWatermark = kv.Watermark{Counter: 9, Seat: 2}

// newStoreHistory writes a store. A crash leaves two unflushed WALs.
func newStoreHistory(t *testing.T, crash bool) *storeHistory {
	mem := fileSet{}.mount(t)
	gate := &blockTablesFS{mem, make(chan struct{})}
	close(gate.release)
	s := &blobStore{cfg: nodeConfig(gate, 1)}
	s.testClient = newTestClient(t, mustOpen(t, nodeConfig(gate, 0)))
	h := &storeHistory{ballots: s.ballots}
	check(t, errors.Join(s.e.SetGeneration(1), s.e.RaiseMinBallot(1, historyMinBallot), s.e.SetWatermark(1, historyWatermark)))
	s.setKeys(numberedKeys(0, 120, 1))
	s.deleteKeys(numberedKeys(120, 300, 1))
	s.restart(func() { h.old = readFileSet(t, mem) })
	s.setKeys(numberedKeys(0, 120, 2))
	s.compactAll()
	s.setKeys(numberedKeys(0, 120, 3))
	mustDrop(t, s.e, droppedBucket)
	for key := range s.ballots {
		if b, _ := locateKey(key); b == droppedBucket {
			s.ballots[key] = 0
		}
	}
	s.restart(func() {})
	s.restart(func() { gate.release = make(chan struct{}) })
	s.setKeys(numberedKeys(0, 120, 5))
	s.deleteKeys(numberedKeys(0, 120, 7))
	if crash {
		_, err := s.e.db.AsyncFlush()
		check(t, err)
	}
	for _, key := range numberedKeys(0, 120, 11) {
		s.setKeys([]string{key})
	}
	if crash {
		s.e.health.fail(errors.New("killed"))
	}
	close(gate.release)
	if err := s.e.Close(); (err != nil) != crash {
		t.Fatal(err)
	}
	h.files = readFileSet(t, mem)
	return h
}

// countLosses fails if a key has a value that it never had.
func (h *storeHistory) countLosses(t *testing.T, e *Engine) (stale, corrupt int) {
	t.Helper()
	for key, want := range h.ballots {
		b, hash := locateKey(key)
		switch r, value, err := e.Get(b, hash, []byte(key), nil, store.NoAccess); {
		case errors.Is(err, store.ErrCorrupt):
			corrupt++
		case err != nil || r.Record.Kind() == store.KindItem && !bytes.Equal(value, valueFor(key, r.Record.Ballot)):
			t.Fatalf("%s has a wrong value: %v", key, err)
		case r.Record.Ballot != want:
			stale++
		}
	}
	return stale, corrupt
}

func (h *storeHistory) expectComplete(t *testing.T, cfg Config) {
	t.Helper()
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	if stale, corrupt := h.countLosses(t, e); stale+corrupt > 0 {
		t.Errorf("%d keys are stale and %d are corrupt", stale, corrupt)
	}
	if e.MinBallot(1) != historyMinBallot || e.Watermark(1) != historyWatermark {
		t.Errorf("got minimum ballot %v and watermark %v", e.MinBallot(1), e.Watermark(1))
	}
}

// openOrSalvage checks that damaged files either open with all writes, or stay unchanged and can be
// salvaged. It returns the number of keys that lack their last write in the end.
func (h *storeHistory) openOrSalvage(t *testing.T, files fileSet) (lost int, damage *salvage.DamageError) {
	mem := files.mount(t)
	cfg := nodeConfig(mem, 1)
	e, err := Open(cfg)
	var report salvage.Report
	if errors.As(err, &damage) {
		if !maps.EqualFunc(files, readFileSet(t, mem), bytes.Equal) {
			t.Errorf("Open changed files and returned: %v", err)
		}
		report, err = Salvage(cfg)
		check(t, err)
		e, err = Open(cfg)
	}
	check(t, err)
	defer mustClose(t, e)
	stale, corrupt := h.countLosses(t, e)
	t.Logf("%d stale, %d corrupt: %+v", stale, corrupt, report)
	if damage == nil && stale > 0 {
		t.Errorf("the store opened with %d stale keys", stale)
	}
	if report.Rebuilt && report.Unreadable != int64(corrupt) {
		t.Errorf("%d keys are corrupt, but Salvage reported %d", corrupt, report.Unreadable)
	}
	if damage != nil && corrupt == 0 {
		if !e.HasDueIndex(0) {
			backfillBuckets(t, e, 0, cfg.Buckets)
		}
		checkCounts(t, e)
	}
	return stale + corrupt, damage
}

func usedLen(data []byte) int { return len(bytes.TrimRight(data, "\x00")) }

var fileDamages = map[string]func(data []byte) []byte{
	"empty":      func(data []byte) []byte { return data[:0] },
	"truncate":   func(data []byte) []byte { return data[:usedLen(data)/2] },
	"cut end":    func(data []byte) []byte { return data[:max(usedLen(data)-20, 0)] },
	"zero":       func(data []byte) []byte { return make([]byte, len(data)) },
	"zero half":  func(data []byte) []byte { clear(data[usedLen(data)/2:]); return data },
	"flip start": func(data []byte) []byte { data[usedLen(data)/50] ^= 1; return data },
	"flip":       func(data []byte) []byte { data[usedLen(data)/2] ^= 1; return data },
	"flip end":   func(data []byte) []byte { data[max(usedLen(data)-20, 0)] ^= 1; return data },
}

func holdsRecords(path string) bool {
	return slices.Contains([]string{".log", ".sst", ".blob"}, filepath.Ext(path))
}

func TestEveryFileWithEveryDamage(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, crash := range []bool{false, true} {
		h, n := newStoreHistory(t, crash), 0
		run := func(path, name string, files fileSet) {
			if n++; n%int(faultStride(5)) != 0 {
				return
			}
			t.Run(fmt.Sprint("crash=", crash, "/", filepath.Base(path), "/", name), func(t *testing.T) {
				if lost, _ := h.openOrSalvage(t, files); lost > 0 && !holdsRecords(path) {
					t.Errorf("%d keys are lost, although all records are intact", lost)
				}
			})
		}
		for _, path := range slices.Sorted(maps.Keys(h.files)) {
			if strings.HasSuffix(path, "/") {
				continue
			}
			run(path, "delete", h.files.replaceMatching(path, nil))
			for _, name := range slices.Sorted(maps.Keys(fileDamages)) {
				if data := bytes.Clone(h.files[path]); len(data) > 0 {
					run(path, name, h.files.replaceMatching(path, fileSet{path: fileDamages[name](data)}))
				}
			}
		}
		for _, kind := range []string{".log", ".sst", ".blob", "MANIFEST", "/MANIFEST", "marker.", "OPTIONS", "synced"} {
			run(kind, "delete all", h.files.replaceMatching(kind, nil))
			run(kind, "old copy", h.files.replaceMatching(kind, h.old))
		}
	}
}

func TestWrongStoreIsDamage(t *testing.T) {
	testenv.SkipIfShort(t)
	h := newStoreHistory(t, false)
	for _, c := range []struct {
		name, reason string
		store        fileSet
	}{
		{"no directory", "missing", nil},
		{"mount point", "missing", fileSet{"data/store/": nil, "data/store/lost+found/": nil}},
		{"old copy", "older copy", h.old},
		{"other node", "another node", newStoreHistory(t, false).files},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, damage := h.openOrSalvage(t, h.files.replaceMatching("/store/", c.store))
			if damage == nil || !strings.Contains(damage.Reason, c.reason) || damage.Missing != (c.reason == "missing") {
				t.Errorf("got %#v", damage)
			}
		})
	}
}

// Each sign of an earlier store must prevent the creation of an empty one, even if all other signs are lost.
func TestOneSignOfEarlierStoreIsEnough(t *testing.T) {
	mem := fileSet{}.mount(t)
	s := &blobStore{cfg: nodeConfig(mem, 1)}
	s.testClient = newTestClient(t, mustOpen(t, nodeConfig(mem, 0)))
	check(t, s.e.SetGeneration(1))
	s.setKeys(numberedKeys(0, 10, 1))
	check(t, s.e.db.Flush())
	mustClose(t, s.e)
	all := readFileSet(t, mem)
	foreign := fileSet{}.mount(t)
	db, err := pebble.Open("data/store", &pebble.Options{FS: foreign, FormatMajorVersion: pebble.FormatNewest})
	check(t, err)
	check(t, errors.Join(db.Set([]byte("key"), nil, nil), db.Flush(), db.Close()))
	without := func(parts ...string) fileSet {
		files := all
		for _, part := range parts {
			files = files.replaceMatching(part, nil)
		}
		return files
	}
	for _, c := range []struct {
		sign          string
		files         fileSet
		minGeneration uint64
		reason        string
	}{
		{"the generation", nil, 1, "missing or empty"},
		{"the synced file", without("/store/"), 0, "missing or empty"},
		{"tables without a manifest marker", without("synced", ".log", "marker.manifest"), 0, "manifest marker"},
		{"tables without a format marker", without("marker.format"), 0, "metadata"},
		{"tables without metadata", readFileSet(t, foreign), 0, "metadata"},
	} {
		e, err := Open(nodeConfig(c.files.mount(t), c.minGeneration))
		if err == nil {
			mustClose(t, e)
		}
		if damage, ok := errors.AsType[*salvage.DamageError](err); !ok || !strings.Contains(damage.Reason, c.reason) {
			t.Errorf("%s: got %v, want %q", c.sign, err, c.reason)
		}
	}
}

func TestSalvageReadsAroundDamage(t *testing.T) {
	h := newStoreHistory(t, false)
	files := maps.Clone(h.files)
	for path, data := range files {
		switch filepath.Ext(path) {
		case ".sst", ".blob":
			files[path] = data[:len(data)-20]
		case ".log":
			if len(data) > 1000 {
				files[path] = flipBit(-4, 100)(bytes.Clone(data))
			}
		}
	}
	maps.DeleteFunc(h.ballots, func(key string, _ kv.Ballot) bool { // A range deletion is lost with the footer
		b, _ := locateKey(key)
		return b == droppedBucket
	})
	if lost, _ := h.openOrSalvage(t, files); lost != 1 {
		t.Errorf("%d keys are lost, want the one in the corrupt WAL record", lost)
	}
}

func TestSalvageLeavesIntactStore(t *testing.T) {
	h := newStoreHistory(t, true)
	mem := h.files.mount(t)
	report, err := Salvage(nodeConfig(mem, 1))
	if err != nil || report != (salvage.Report{}) || !maps.EqualFunc(h.files, readFileSet(t, mem), bytes.Equal) {
		t.Errorf("got %+v, %v", report, err)
	}
}

// recordCrashes runs f, and returns what a crash or a power failure leaves before its file operations.
func recordCrashes(mem *vfs.MemFS, stride int64, f func(vfs.FS)) (crashes []*vfs.MemFS) {
	var mu sync.Mutex
	var n int64
	f(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if !isWriteOp(op) {
			return nil
		}
		if n++; n%stride == 0 {
			crashes = append(crashes, mem.CrashClone(vfs.CrashCloneCfg{}), cloneAfterKill(mem))
		}
		return nil
	})))
	return crashes
}

// cloneAfterKill keeps all unsynced changes. CrashClone keeps both names of a renamed file, so this
// removes the old names of Salvage, which renames while no other goroutine runs.
func cloneAfterKill(mem *vfs.MemFS) *vfs.MemFS {
	clone := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	for _, name := range []string{salvage.TempDir, salvage.BuiltDir, salvage.InstallingDir} {
		if dir := (layout.Directory{FS: mem, Path: "data/store"}); !hasFile(dir, name) {
			_ = clone.RemoveAll(dir.Join(name)) // It may not exist
		}
	}
	return clone
}

func TestSalvageResumesAfterCrash(t *testing.T) {
	testenv.SkipIfShort(t)
	h := newStoreHistory(t, true)
	files := h.files.replaceMatching("MANIFEST", nil)
	salvage := func(fsys vfs.FS) {
		_, err := Salvage(nodeConfig(fsys, 1))
		check(t, err)
	}
	for _, mem := range recordCrashes(files.mount(t), faultStride(13), salvage) {
		salvage(mem)
		h.expectComplete(t, nodeConfig(mem, 1))
		after := readFileSet(t, mem)
		for path, data := range files {
			if holdsRecords(path) && !bytes.Equal(data, after["data/store/damaged-1/"+filepath.Base(path)]) {
				t.Fatalf("%s was not kept", path)
			}
		}
	}
}

func TestDiscardIsAllOrNothing(t *testing.T) {
	h := newStoreHistory(t, true)
	discard := func(fsys vfs.FS) { check(t, salvage.Discard(nodeConfig(fsys, 1).Files())) }
	for _, mem := range recordCrashes(h.files.mount(t), faultStride(2), discard) {
		if _, err := salvage.Inspect(nodeConfig(mem, 1).Files()); !salvage.IsDamage(err) {
			h.expectComplete(t, nodeConfig(mem, 1))
		}
		discard(mem)
		e := mustOpen(t, nodeConfig(mem, 0))
		if !e.IsNew() {
			t.Error("the old store remains")
		}
		mustClose(t, e)
	}
}

func TestLostBlobFileCanBePutBack(t *testing.T) {
	h := newStoreHistory(t, false)
	names, err := h.files.mount(t).List("data/store")
	check(t, err)
	blobs, lost := pebblefmt.ClassifyFiles(names).Blobs, h.files.replaceMatching(".blob", nil)
	for i := range 2 { // The first file is empty, the second is truncated, and the others are missing
		path := "data/store/" + pebblefmt.BlobName(blobs[i])
		lost[path] = h.files[path][:i*len(h.files[path])/2]
	}
	mem := lost.mount(t)
	s := &blobStore{testClient: newTestClient(t, mustOpen(t, nodeConfig(mem, 1)))}
	for _, id := range blobs {
		_, err := s.e.reclaim.newEvacuator().Evacuate(t.Context(), id, true)
		check(t, err)
	}
	if s.compactAll(); s.e.Stats().MissingFiles == 0 {
		t.Error("no file is reported as missing")
	}
	mustClose(t, s.e)
	files := readFileSet(t, mem)
	maps.Copy(files, fileSet{}.replaceMatching(".blob", h.files))
	h.expectComplete(t, nodeConfig(files.mount(t), 1))
}

// BenchmarkSalvage rebuilds a store of about 1 GB that has lost its manifest.
func BenchmarkSalvage(b *testing.B) {
	for _, size := range []int{100, 1000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			cfg := Config{Dir: b.TempDir(), Sync: SyncOff, Log: discardLog}
			e, perBucket := mustOpen(b, cfg), 1<<20/(size+20)
			for bucket := range kv.Bucket(kv.DefaultBuckets) {
				copyBucket(b, e, store.Engine.WriteNew, bucket, perBucket, size, incompressibleBytes(1<<20))
			}
			mustClose(b, e)
			defer measureCPU(b)()
			for range b.N {
				check(b, cfg.Files().Dir.RemoveByPrefix("MANIFEST"))
				if r, err := Salvage(cfg); err != nil || r.Records-r.Unreadable != int64(perBucket*kv.DefaultBuckets) {
					b.Fatalf("%+v: %v", r, err)
				}
			}
		})
	}
}

// The reader must agree with Pebble after blob file rewrites, purges and excises.
func TestPebbleFileFormatsAreParsed(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 900, 1))
	s.compactAll()
	s.deleteKeys(slices.Concat(numberedKeys(0, 900, 3), numberedKeys(1, 900, 3)))
	s.compactAll()
	eventually(t, func() error {
		if s.forceBlobRewrite(); s.e.db.Metrics().Compact.BlobFileRewriteCount == 0 {
			return errors.New("no blob file was rewritten")
		}
		return nil
	})
	check(t, s.e.commits.runExclusive(func() error { return s.e.db.exciseRange(layout.BucketRange(droppedBucket)) }))
	b, hash := locateKey("key2")
	check(t, storetest.Purge(s.e, b, hash, []byte("key2"), s.ballots["key2"]))
	var want, got [][]byte
	for b := range kv.Bucket(storetest.Buckets) {
		for entry, err := range s.e.Scan(b) {
			check(t, err)
			want = append(want, store.AppendRecord(nil, entry.Key, &entry.Record))
		}
	}
	s.restart(func() {
		r, err := salvage.OpenReader(s.cfg.Files())
		check(t, err)
		defer r.Close()
		for rec, ok := r.Next(); ok; rec, ok = r.Next() {
			got = append(got, store.AppendRecord(nil, rec.Key, &rec.Record))
		}
		if !slices.EqualFunc(got, want, bytes.Equal) || r.Damage() != nil || r.Losses() != nil {
			t.Errorf("read %d of %d records, with damage %v and losses %v", len(got), len(want), r.Damage(), r.Losses())
		}
	})
}

// The first start after an upgrade creates the synced file.
func TestSyncedFileIsCreatedOnFullDisk(t *testing.T) {
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 10, 1))
	s.restart(func() {
		s.cfg.SyncedFile = "synced"
		s.disk.setFreeBytes(0)
	})
	if state, err := s.cfg.Files().Synced.Load(); err != nil || state.Durable.Commit == 0 {
		t.Errorf("got %+v, %v", state, err)
	}
}

// Messages list the files of a directory, so their order must not depend on the file system.
func TestDirectoryIsListedInOrder(t *testing.T) {
	dir := layout.Directory{FS: vfs.Default, Path: t.TempDir()}
	for i := range 20 {
		check(t, dir.Child(fmt.Sprint(i*7%20)).Create())
	}
	if names, err := dir.List(); len(names) != 20 || !slices.IsSorted(names) {
		t.Errorf("got %v, %v", names, err)
	}
}
