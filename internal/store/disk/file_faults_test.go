package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/test/testenv"
)

// The tests in this file fail each file operation of the functions that work on a closed store.

// tinyRecords are the records of newTinyStore. The last one is only in the WAL.
var tinyRecords = []store.Record{itemAt(1, 1000), itemAt(2, 1000), tombstoneAt(3), itemAt(4, 10)}

// newTinyStore returns the files of a closed store of generation 1, with one SSTable, two blob files and a checkpoint.
func newTinyStore(t *testing.T) fileSet {
	mem := fileSet{}.mount(t)
	s := &smallStore{Engine: mustOpen(t, nodeConfig(mem, 0)), t: t}
	check(t, s.SetGeneration(1))
	for i, r := range tinyRecords {
		switch s.put(fmt.Sprint(i), r); i {
		case 0:
			check(t, s.db.Flush())
		case 2:
			s.compactAll()
		}
	}
	check(t, s.SaveCheckpoint([]byte("saved")))
	mustClose(t, s.Engine)
	return readFileSet(t, mem)
}

func (files fileSet) pathsWithSuffix(suffix string) []string {
	paths := slices.Sorted(maps.Keys(files))
	return slices.DeleteFunc(paths, func(p string) bool { return !strings.HasSuffix(p, suffix) })
}

// expectTinyRecords checks that a store is intact, and has the records of newTinyStore.
func expectTinyRecords(t *testing.T, fs vfs.FS) {
	t.Helper()
	r, err := salvage.OpenReader(nodeConfig(fs, 1).Files())
	check(t, err)
	defer r.Close()
	found := 0
	for rec, ok := r.Next(); ok; rec, ok = r.Next() {
		if isSameRecord(rec.Record, tinyRecords[rec.Key[0]-'0']) {
			found++
		}
	}
	if found != len(tinyRecords) || r.Damage() != nil {
		t.Errorf("the store has %d of %d records, and the damage %v", found, len(tinyRecords), r.Damage())
	}
}

// expectDataKept checks that each file with records still exists under some name.
func expectDataKept(t *testing.T, before, after fileSet) {
	t.Helper()
	contents := slices.Collect(maps.Values(after))
	for path, data := range before {
		if holdsRecords(path) && !slices.ContainsFunc(contents, func(c []byte) bool { return bytes.Equal(c, data) }) {
			t.Errorf("%s is lost", path)
		}
	}
}

// handleCountingFS counts the open files and locks.
type handleCountingFS struct {
	vfs.FS
	open atomic.Int64
}

type countedFile struct {
	vfs.File
	open *atomic.Int64
}

func (f countedFile) Close() error {
	f.open.Add(-1)
	return f.File.Close()
}

type closerFunc func() error

func (f closerFunc) Close() error { return f() }

func (c *handleCountingFS) count(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	c.open.Add(1)
	return countedFile{f, &c.open}, nil
}

func (c *handleCountingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return c.count(c.FS.Create(name, category))
}

func (c *handleCountingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return c.count(c.FS.Open(name, opts...))
}

func (c *handleCountingFS) OpenReadWrite(name string, w vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return c.count(c.FS.OpenReadWrite(name, w, o...))
}

func (c *handleCountingFS) OpenDir(name string) (vfs.File, error) { return c.count(c.FS.OpenDir(name)) }

// Rename does not replace a directory that has files. Pebble's in-memory file system would.
func (c *handleCountingFS) Rename(from, to string) error {
	if names, _ := c.List(to); len(names) > 0 {
		return syscall.ENOTEMPTY
	}
	return c.FS.Rename(from, to)
}

func (c *handleCountingFS) Lock(name string) (io.Closer, error) {
	lock, err := c.FS.Lock(name)
	if err != nil {
		return nil, err
	}
	c.open.Add(1)
	return closerFunc(func() error {
		c.open.Add(-1)
		return lock.Close()
	}), nil
}

// callPath names the calls of the store that have led to a file operation. It omits the calls that a function in
// opaque makes. It returns "" on a background goroutine, whose operations have no fixed order.
func callPath(opaque []string) (path string) {
	pcs := make([]uintptr, 64)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs)])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		name, isOwn := strings.CutPrefix(frame.Function, "unkai/internal/store/disk")
		pkg, name, _ := strings.Cut(name, ".")
		isOwn = isOwn && slices.Contains([]string{"", "/layout", "/salvage"}, pkg)
		switch {
		case frame.Function == "testing.tRunner":
			return path
		case isOwn && slices.Contains(opaque, name):
			path = name
		case isOwn && !strings.HasSuffix(frame.File, "_test.go"):
			path += fmt.Sprint(" < ", name, ":", frame.Line)
		}
	}
	return ""
}

// fileFaultSweep runs an operation on copies of some files. Each run fails the first file operation of another call
// path. The last run has no fault.
type fileFaultSweep struct {
	files  fileSet
	fault  error
	opaque []string // Functions that have their own sweep, and that get only one fault here
	run    func(Config) error
	// verify gets the files after a run, and the run's error.
	verify func(mem *vfs.MemFS, err error)
}

func (s fileFaultSweep) start(t *testing.T) {
	t.Helper()
	tried, pristine := map[string]bool{"": true}, s.files.mount(t)
	for failed := "the first run"; failed != ""; {
		failed = ""
		var hasFailed atomic.Bool
		mem := pristine.CrashClone(vfs.CrashCloneCfg{})
		handles := &handleCountingFS{FS: mem}
		err := s.run(nodeConfig(errorfs.Wrap(handles, errorfs.InjectorFunc(func(errorfs.Op) error {
			if hasFailed.Load() {
				return nil
			}
			if path := callPath(s.opaque); path != "" && !tried[path] {
				tried[path], failed = true, path
				hasFailed.Store(true)
				return s.fault
			}
			return nil
		})), 1))
		if n := handles.open.Load(); n != 0 || (failed == "" && err != nil) {
			t.Errorf("%d files or locks are still open after the error %v", n, err)
		}
		if s.verify(mem, err); t.Failed() {
			t.Fatalf("the fault was in %q, and the error is %v", failed, err)
		}
	}
}

// errNoFiles is an error that is no sign of damage.
const errNoFiles = syscall.EMFILE

// syncedFiles returns the files that survive a power failure.
func syncedFiles(t *testing.T, mem *vfs.MemFS) fileSet {
	return readFileSet(t, mem.CrashClone(vfs.CrashCloneCfg{}))
}

// An error that does not concern a file's content is never taken for damage, which a node would repair by
// replacing its store.
func TestReadFaultsAreNotDamage(t *testing.T) {
	files := newTinyStore(t)
	files["data/store/"+layout.UnsyncedFile] = []byte("boot")
	fileFaultSweep{
		files: files, fault: errNoFiles,
		run: func(cfg Config) error {
			in, err := salvage.Inspect(cfg.Files())
			if err == nil && (len(in.LostBlobs) > 0 || in.Synced.StoreID == 0 || in.LostPower) {
				t.Errorf("got %+v", in)
			}
			return err
		},
		verify: func(_ *vfs.MemFS, err error) {
			if salvage.IsDamage(err) || (err != nil && !errors.Is(err, errNoFiles)) {
				t.Error("the error is not the fault")
			}
		},
	}.start(t)
	fileFaultSweep{
		files: files, fault: errNoFiles, opaque: []string{"Inspect", "(*Reader).open"},
		run: func(cfg Config) error {
			isLast, err := salvage.IsLastUsed(cfg.Files())
			if !isLast && err == nil {
				t.Error("the store is not the last one used")
			}
			return err
		},
		verify: func(*vfs.MemFS, error) {},
	}.start(t)
}

// Each error that shows a lost file is damage. The files can then still be read as far as possible.
func TestLostFilesAreDamage(t *testing.T) {
	files := newTinyStore(t)
	mem := files.mount(t)
	for fault, isLost := range map[syscall.Errno]bool{
		syscall.ENOENT: true, syscall.EIO: true, syscall.EBADMSG: true, syscall.EISDIR: true, syscall.EACCES: false,
	} {
		for _, part := range []string{"/MANIFEST", ".log", ".sst", ".blob"} {
			reason, err := salvage.FindDamage(nodeConfig(errorfs.Wrap(mem,
				errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind == errorfs.OpOpen && strings.Contains(op.Path, part) {
						return fault
					}
					return nil
				})), 1).Files())
			if (reason != "") != isLost || errors.Is(err, fault) == isLost {
				t.Errorf("%v for %s: got the damage %q and the error %v", fault, part, reason, err)
			}
		}
	}
}

// Discard and salvage.SetAside return an error, or have durably removed the store. salvage.SetAside loses no file.
func TestFaultsInDiscardAndSetAside(t *testing.T) {
	files := newTinyStore(t)
	kept := fileSet{"data/store/damaged-1/000001.sst": []byte("old"), "data/store/lost+found/x": []byte("x")}
	maps.Copy(files, kept)
	files["data/store/ballast-0"] = []byte("ballast")
	files["data/store/salvage.built/marker.manifest.000001.MANIFEST-000001"] = nil
	expectNoStore := func(mem *vfs.MemFS) {
		after := syncedFiles(t, mem)
		in, err := salvage.Inspect(nodeConfig(after.mount(t), 0).Files())
		if err != nil || !in.IsNew || len(after.pathsWithSuffix("ballast-0")) > 0 {
			t.Errorf("the files %v remain: %v", after.pathsWithSuffix(""), err)
		}
		for path, data := range kept {
			if !bytes.Equal(after[path], data) {
				t.Errorf("%s was not kept", path)
			}
		}
	}
	fileFaultSweep{files: files, fault: errNoFiles, run: discard, verify: func(mem *vfs.MemFS, err error) {
		if err != nil {
			check(t, salvage.Discard(nodeConfig(mem, 1).Files()))
			mem = readFileSet(t, mem).mount(t) // The second call need not sync the changes of the first
		}
		expectNoStore(mem)
		if left := syncedFiles(t, mem); len(left) > len(kept)+4 { // Three directories and the lock file
			t.Errorf("the files %v remain", left.pathsWithSuffix(""))
		}
	}}.start(t)

	var setAsideIn string
	setAside := func(cfg Config) (err error) {
		setAsideIn, err = salvage.SetAside(cfg.Files())
		return err
	}
	fileFaultSweep{
		files: files, fault: errNoFiles, run: setAside,
		verify: func(mem *vfs.MemFS, err error) {
			if err != nil {
				check(t, setAside(nodeConfig(mem, 1)))
				mem = readFileSet(t, mem).mount(t)
			} else if setAsideIn != "data/store/damaged-2" {
				t.Errorf("the files are in %q", setAsideIn)
			}
			expectNoStore(mem)
			expectDataKept(t, files, syncedFiles(t, mem))
			dirs, err := salvage.ListSetAside(nodeConfig(mem.CrashClone(vfs.CrashCloneCfg{}), 0).Files())
			if !slices.Equal(dirs, []string{"data/store/damaged-1", "data/store/damaged-2"}) || err != nil {
				t.Errorf("got the directories %v, %v", dirs, err)
			}
		},
	}.start(t)
}

// Salvage returns an error, or has durably replaced the store. It loses no file.
func TestFaultsInSalvage(t *testing.T) {
	testenv.SkipIfShort(t)
	files := newTinyStore(t).replaceMatching("/MANIFEST", nil)
	files["data/store/ballast-0"], files["data/store/salvage.tmp/000001.log"] = []byte("ballast"), nil
	fileFaultSweep{
		files: files, fault: errNoFiles,
		opaque: []string{
			"Inspect", "OpenReader", "openEngine", "(*Engine).Close", "Directory.Lock", "Directory.Sync",
			"Directory.Remove", "Directory.RemoveByPrefix", "Directory.Create",
		},
		run: func(cfg Config) error {
			report, err := Salvage(cfg)
			want := salvage.Report{Reason: report.Reason, Rebuilt: true, Records: int64(len(tinyRecords)),
				Unreadable: 0, SetAsideIn: "data/store/damaged-1"}
			if err == nil && report != want {
				t.Errorf("got %+v", report)
			}
			return err
		},
		verify: func(mem *vfs.MemFS, err error) {
			damaged, after := files.replaceMatching(salvage.TempDir, nil), syncedFiles(t, mem)
			if err != nil {
				expectDataKept(t, damaged, readFileSet(t, mem))
				return
			}
			expectDataKept(t, damaged, after)
			expectTinyRecords(t, after.mount(t))
			for path := range after {
				if strings.Contains(path, "salvage.") || strings.Contains(path, "ballast") {
					t.Errorf("%s remains", path)
				}
			}
		},
	}.start(t)
}

// An Open that drops a torn tail keeps the original file, and never leaves the checkpoint beside the truncated one.
func TestFaultsInOpenWithTornTail(t *testing.T) {
	testenv.SkipIfShort(t)
	files := newTinyStore(t)
	wal := slices.Max(files.pathsWithSuffix(".log"))
	number, _ := pebblefmt.ParseWALName(filepath.Base(wal))
	end := pebblefmt.Log{Data: files[wal], Number: uint32(number)}.FindEnd()
	files[wal] = files[wal][:end.Intact-5] // Cuts the seal of the checkpoint
	files[wal+salvage.CutSuffix] = []byte("from an interrupted Open")
	files["data/store/incoming-1.sst"], files["data/store/salvage.tmp/x"] = nil, nil
	delete(files, "data/synced")
	fileFaultSweep{
		files: files, fault: errNoFiles,
		opaque: []string{
			"Inspect", "(*Engine).Close", "Directory.Lock", "Directory.Sync", "Directory.ReadFile",
			"Directory.Remove", "Directory.RemoveByPrefix",
		},
		run: func(cfg Config) error {
			cfg.Sync = SyncOff
			e, err := Open(cfg)
			if err == nil {
				err = e.Close()
			}
			return err
		},
		verify: func(mem *vfs.MemFS, err error) {
			after := syncedFiles(t, mem)
			isTruncated := !bytes.Equal(after[wal], files[wal])
			_, hasCheckpoint := after["data/store/"+layout.CheckpointFile]
			if isTruncated && (hasCheckpoint || !bytes.Equal(after[wal+salvage.CutSuffix], files[wal])) {
				t.Errorf("the WAL is truncated, and the files are %v", after.pathsWithSuffix(""))
			}
			names := fmt.Sprint(after.pathsWithSuffix(""))
			for _, name := range []string{incomingPrefix, salvage.TempDir, layout.UnsyncedFile} {
				if err == nil && strings.Contains(names, name) {
					t.Errorf("%s remains", name)
				}
			}
			if salvage.IsDamage(err) {
				t.Error("the fault is reported as damage")
			}
			expectTinyRecords(t, mem)
		},
	}.start(t)
}

// Only a lock that another holder has means that the store is in use.
func TestLockErrorsKeepTheirCause(t *testing.T) {
	for fault, isInUse := range map[syscall.Errno]bool{
		syscall.EAGAIN: true, syscall.EACCES: false, syscall.EROFS: false, syscall.ENOSPC: false,
	} {
		_, err := Open(smallConfig(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpLock {
				return fault
			}
			return nil
		}))))
		isFull := fault == syscall.ENOSPC
		if !errors.Is(err, fault) || errors.Is(err, layout.ErrInUse) != isInUse || salvage.IsOutOfSpace(err) != isFull {
			t.Errorf("%v: got %v", fault, err)
		}
	}
}

// A failed stat must not hide the subdirectory of an interrupted Salvage or salvage.SetAside.
func TestFailedStatIsNotAMissingFile(t *testing.T) {
	installing := fileSet{}
	for path, data := range newTinyStore(t) {
		installing[strings.Replace(path, "data/store/", "data/store/"+salvage.InstallingDir+"/", 1)] = data
	}
	installing["data/store/"+layout.LockFile] = nil
	settingAside := fileSet{
		"data/store/1.sst": []byte("new"), "data/store/" + salvage.SetAsideTemp + "/1.sst": []byte("old"),
	}
	failStat := errorfs.InjectorFunc(func(op errorfs.Op) error {
		isSubdirectory := strings.Contains(op.Path, salvage.InstallingDir) ||
			strings.Contains(op.Path, salvage.SetAsideTemp+"/")
		if op.Kind == errorfs.OpStat && isSubdirectory {
			return syscall.EIO
		}
		return nil
	})
	for name, c := range map[string]struct {
		files fileSet
		run   func(Config) error
	}{
		"Salvage":    {installing, func(cfg Config) error { _, err := Salvage(cfg); return err }},
		"OpenReader": {installing, func(cfg Config) error { _, err := salvage.OpenReader(cfg.Files()); return err }},
		"Discard":    {installing, discard},
		"SetAside":   {settingAside, func(cfg Config) error { _, err := salvage.SetAside(cfg.Files()); return err }},
	} {
		mem := c.files.mount(t)
		if err := c.run(nodeConfig(errorfs.Wrap(mem, failStat), 1)); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: got %v, want the error of the stat", name, err)
		}
		expectDataKept(t, c.files, readFileSet(t, mem))
	}
}

func discard(cfg Config) error { return salvage.Discard(cfg.Files()) }

func hasFile(d layout.Directory, name string) bool {
	exists, err := d.Exists(name)
	if err != nil {
		panic(err)
	}
	return exists
}
