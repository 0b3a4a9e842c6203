package pebblefs

import (
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

var errInjected = errors.New("input/output error")

const unspecified = vfs.WriteCategoryUnspecified

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onlyError drops the first result of a call.
func onlyError[T any](_ T, err error) error { return err }

// testDisk is a file system in memory with the directories "store" and "other". It records its calls, and can fail
// them. A call is described by its operation and its file, as in "sync store/000001.log".
type testDisk struct {
	vfs.FS // Bypasses the records and the failures
	t      *testing.T
	// inject, unless it is nil, returns the error of a call. It may block.
	inject func(call string) error
	// capacity, unless it is 0, limits the total size of the files.
	capacity atomic.Int64
	open     atomic.Int64

	mu    sync.Mutex
	calls []string
}

func newTestDisk(t *testing.T) *testDisk {
	d := &testDisk{FS: vfs.NewMem(), t: t}
	must(t, errors.Join(d.MkdirAll("store", 0o700), d.MkdirAll("other", 0o700)))
	return d
}

// newGuard returns a Guard for the directory "store".
func (d *testDisk) newGuard() *Guard {
	g := &Guard{FS: d, Dir: "store", HasFailed: new(atomic.Bool)}
	g.Fail = func(error) {
		if g.HasFailed.Swap(true) {
			d.t.Error("the store has failed twice")
		}
	}
	return g
}

// failCalls makes the calls that start with prefix return err.
func (d *testDisk) failCalls(prefix string, err error) {
	d.inject = func(call string) error {
		if strings.HasPrefix(call, prefix) {
			return err
		}
		return nil
	}
}

// failEachCall repeats a test on new disks. After setup, the first call fails, then the second, and so on. The
// function that setup returns runs the operation, and can ask which call has failed. None fails in the last run.
func failEachCall(t *testing.T, setup func(*testDisk) (run func(failed *string))) {
	for n, failed := 1, "none"; failed != ""; n++ {
		d, countdown := newTestDisk(t), n
		run := setup(d)
		failed = ""
		d.inject = func(call string) error {
			countdown--
			if countdown == 0 {
				failed = call
				return errInjected
			}
			return nil
		}
		run(&failed)
		if d.open.Load() != 0 {
			t.Errorf("%d files remain open after a failure of %q", d.open.Load(), failed)
		}
	}
}

// opOf returns the operation of a call.
func opOf(call string) string {
	op, _, _ := strings.Cut(call, " ")
	return op
}

func (d *testDisk) record(op, name string) error {
	d.mu.Lock()
	d.calls = append(d.calls, op+" "+name)
	d.mu.Unlock()
	if d.inject == nil {
		return nil
	}
	return d.inject(op + " " + name)
}

// takeCalls returns the calls since the last takeCalls whose operation is one of ops, or all of them without ops.
func (d *testDisk) takeCalls(ops ...string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	calls := d.calls
	d.calls = nil
	return slices.DeleteFunc(calls, func(call string) bool {
		return ops != nil && !slices.Contains(ops, opOf(call))
	})
}

func (d *testDisk) writeFile(name string, data []byte) {
	f, err := d.FS.Create(name, unspecified)
	must(d.t, err)
	_, err = f.Write(slices.Clone(data))
	must(d.t, errors.Join(err, f.Close()))
}

// readFile returns a file's content, or "missing".
func (d *testDisk) readFile(name string) string {
	f, err := d.FS.Open(name)
	if err != nil {
		return "missing"
	}
	data, err := io.ReadAll(f)
	must(d.t, errors.Join(err, f.Close()))
	return string(data)
}

// sizeOf returns the total size of the files in "store" and "other" whose path starts with prefix.
func (d *testDisk) sizeOf(prefix string) (total int64) {
	for _, dir := range []string{"store/", "other/"} {
		names, _ := d.FS.List(dir)
		for _, name := range names {
			if info, err := d.Stat(dir + name); err == nil && strings.HasPrefix(dir+name, prefix) {
				total += info.Size()
			}
		}
	}
	return total
}

func (d *testDisk) free() int64 {
	if capacity := d.capacity.Load(); capacity != 0 {
		return max(capacity-d.sizeOf(""), 0)
	}
	return 1 << 30
}

func (d *testDisk) run(op, name string, call func() error) error {
	if err := d.record(op, name); err != nil {
		return err
	}
	return call()
}

func (d *testDisk) openFile(op, name string, open func() (vfs.File, error)) (vfs.File, error) {
	if err := d.record(op, name); err != nil {
		return nil, err
	}
	f, err := open()
	if err != nil {
		return nil, err
	}
	d.open.Add(1)
	return &testFile{File: f, disk: d, name: name}, nil
}

func (d *testDisk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return d.openFile("create", name, func() (vfs.File, error) { return d.FS.Create(name, c) })
}

func (d *testDisk) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return d.openFile("reuse", name, func() (vfs.File, error) { return d.FS.ReuseForWrite(old, name, c) })
}

func (d *testDisk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return d.openFile("open", name, func() (vfs.File, error) { return d.FS.Open(name, opts...) })
}

func (d *testDisk) OpenDir(name string) (vfs.File, error) {
	return d.openFile("open", name, func() (vfs.File, error) { return d.FS.OpenDir(name) })
}

func (d *testDisk) Link(old, name string) error {
	return d.run("link", name, func() error { return d.FS.Link(old, name) })
}

func (d *testDisk) Rename(old, name string) error {
	return d.run("rename", name, func() error { return d.FS.Rename(old, name) })
}

func (d *testDisk) Remove(name string) error {
	return d.run("remove", name, func() error { return d.FS.Remove(name) })
}

func (d *testDisk) RemoveAll(name string) error {
	return d.run("remove", name, func() error { return d.FS.RemoveAll(name) })
}

func (d *testDisk) List(dir string) ([]string, error) {
	if err := d.record("list", dir); err != nil {
		return nil, err
	}
	return d.FS.List(dir)
}

func (d *testDisk) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	if err := d.record("usage", dir); err != nil {
		return vfs.DiskUsage{}, err
	}
	return vfs.DiskUsage{AvailBytes: uint64(d.free())}, nil
}

type testFile struct {
	vfs.File
	disk *testDisk
	name string
}

// Write writes as much as fits on the disk.
func (f *testFile) Write(p []byte) (int, error) {
	if err := f.disk.record("write", f.name); err != nil {
		return 0, err
	}
	n, err := f.File.Write(slices.Clone(p[:min(int64(len(p)), f.disk.free())]))
	if err == nil && n < len(p) {
		err = syscall.ENOSPC
	}
	return n, err
}

func (f *testFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.disk.record("overwrite", f.name); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (f *testFile) Read(p []byte) (int, error) {
	if err := f.disk.record("read", f.name); err != nil {
		return 0, err
	}
	return f.File.Read(p)
}

func (f *testFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.disk.record("read", f.name); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, off)
}

func (f *testFile) Stat() (vfs.FileInfo, error) {
	if err := f.disk.record("stat", f.name); err != nil {
		return nil, err
	}
	return f.File.Stat()
}

func (f *testFile) Sync() error                    { return f.disk.record("sync", f.name) }
func (f *testFile) SyncData() error                { return f.disk.record("sync", f.name) }
func (f *testFile) SyncTo(int64) (bool, error)     { return true, f.disk.record("sync", f.name) }
func (f *testFile) Preallocate(int64, int64) error { return f.disk.record("preallocate", f.name) }
func (f *testFile) Prefetch(int64, int64) error    { return f.disk.record("prefetch", f.name) }
func (f *testFile) Fd() uintptr                    { return 1 }

// Close closes the file even if it returns an error.
func (f *testFile) Close() error {
	f.disk.open.Add(-1)
	return errors.Join(f.disk.record("close", f.name), f.File.Close())
}

func create(t *testing.T, fs vfs.FS, name string, c vfs.DiskWriteCategory) vfs.File {
	t.Helper()
	f, err := fs.Create(name, c)
	must(t, err)
	return f
}

// write writes n bytes that are not zero, and returns the error. It fails if a write without an error is short.
func write(t *testing.T, f vfs.File, n int) error {
	t.Helper()
	written, err := f.Write([]byte(strings.Repeat("x", n)))
	if err == nil && written != n {
		t.Errorf("wrote %d of %d bytes without an error", written, n)
	}
	return err
}
