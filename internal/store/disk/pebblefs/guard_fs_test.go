package pebblefs

import (
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// guardOperations are the changes that Pebble can make to a file, which is open as f.
var guardOperations = map[string]func(g *Guard, name string, f vfs.File) error{
	"write":     func(_ *Guard, _ string, f vfs.File) error { return onlyError(f.Write([]byte("x"))) },
	"sync":      func(_ *Guard, _ string, f vfs.File) error { return f.Sync() },
	"sync data": func(_ *Guard, _ string, f vfs.File) error { return f.SyncData() },
	"sync to":   func(_ *Guard, _ string, f vfs.File) error { return onlyError(f.SyncTo(1)) },
	"rename":    func(g *Guard, name string, _ vfs.File) error { return g.Rename(name, name) },
	"link":      func(g *Guard, name string, _ vfs.File) error { return g.Link("other/source", name) },
	"create":    func(g *Guard, name string, _ vfs.File) error { return onlyError(g.Create(name, unspecified)) },
	"open dir":  func(g *Guard, name string, _ vfs.File) error { return onlyError(g.OpenDir(name)) },
	"reuse": func(g *Guard, name string, _ vfs.File) error {
		return onlyError(g.ReuseForWrite(name, name, unspecified))
	},
}

// Every operation on every kind of file follows one rule. A healthy store passes the operation to the disk. An error
// fails the store if the file is critical, and goes to Pebble otherwise. A failed store changes nothing on the disk,
// and reports no error.
func TestGuardHandlesEachErrorByKindOfFile(t *testing.T) {
	for name, isCritical := range map[string]bool{
		"store/000001.log": true, "store/MANIFEST-000001": true, "store/000001.sst": false, "store/000001.blob": false,
		"other/000001.log": false,
	} {
		for _, hasFailed := range []bool{false, true} {
			run := func(what string, operation func(*Guard, string, vfs.File) error) (calls []string) {
				disk := newTestDisk(t)
				g := disk.newGuard()
				f := create(t, g, name, unspecified)
				disk.takeCalls()
				disk.failCalls("", errInjected)
				g.HasFailed.Store(hasFailed)
				err := operation(g, name, f)
				if isHidden := hasFailed || isCritical; (err == nil) != isHidden || g.HasFailed.Load() != isHidden {
					t.Errorf("%s %s, failed before: %t: got %v; failed: %t",
						what, name, hasFailed, err, g.HasFailed.Load())
				}
				return disk.takeCalls()
			}
			for what, operation := range guardOperations {
				if calls := run(what, operation); (len(calls) == 0) != hasFailed {
					t.Errorf("%s %s, failed before: %t: the calls are %q", what, name, hasFailed, calls)
				}
			}
			calls := run("close", func(_ *Guard, _ string, f vfs.File) error { return f.Close() })
			if !slices.Contains(calls, "close "+name) {
				t.Errorf("%s, failed before: %t: the file stays open", name, hasFailed)
			}
		}
	}
}

// The errors of these operations go to Pebble even for a critical file. A failed store skips them.
func TestGuardPassesOnHarmlessErrors(t *testing.T) {
	const name = "store/MANIFEST-000001"
	for what, operation := range map[string]func(*Guard, vfs.File) error{
		"remove":      func(g *Guard, _ vfs.File) error { return g.Remove(name) },
		"remove all":  func(g *Guard, _ vfs.File) error { return g.RemoveAll(name) },
		"preallocate": func(_ *Guard, f vfs.File) error { return f.Preallocate(0, 1) },
		"write at":    func(_ *Guard, f vfs.File) error { return onlyError(f.WriteAt([]byte("x"), 0)) },
	} {
		disk := newTestDisk(t)
		g := disk.newGuard()
		f := create(t, g, name, unspecified)
		disk.failCalls("", errInjected)
		err := operation(g, f)
		if g.HasFailed.Swap(true) || !errors.Is(err, errInjected) {
			t.Errorf("%s: the store has failed, or got %v", what, err)
		}
		if err := operation(g, f); err != nil {
			t.Errorf("%s: a failed store returned %v", what, err)
		}
	}
}

// A placeholder accepts every change and has no content. A real file stays readable after the store has failed.
func TestPlaceholder(t *testing.T) {
	disk := newTestDisk(t)
	g := disk.newGuard()
	created := create(t, g, "store/OPTIONS-000001", unspecified)
	disk.failCalls("", errInjected)
	placeholder := create(t, g, "store/MANIFEST-000002", unspecified)
	for f, want := range map[vfs.File][]error{
		placeholder: {nil, nil, io.EOF, io.EOF},
		created:     slices.Repeat([]error{errInjected}, 4),
	} {
		buf := make([]byte, 1)
		got := []error{onlyError(f.Stat()), f.Prefetch(0, 1), onlyError(f.Read(buf)), onlyError(f.ReadAt(buf, 0))}
		if !slices.Equal(got, want) || (f.Fd() == vfs.InvalidFd) != (f == placeholder) {
			t.Errorf("got %v and the descriptor %d, want %v", got, f.Fd(), want)
		}
	}
	must(t, errors.Join(write(t, placeholder, 1), placeholder.Sync(), placeholder.Close(), placeholder.Close()))
}

// The directory is synced before a marker is created or removed. If that fails, the marker stays unchanged.
func TestDirectoryIsSyncedBeforeMarkerChanges(t *testing.T) {
	for op, change := range map[string]func(*Guard, string) error{
		"create": func(g *Guard, name string) error {
			f, err := g.Create(name, unspecified)
			if err != nil {
				return err
			}
			return f.Close()
		},
		"remove": (*Guard).Remove,
	} {
		for name, isMarker := range map[string]bool{"store/marker.x": true, "store/x": false, "other/marker.x": false} {
			failEachCall(t, func(disk *testDisk) func(*string) {
				disk.writeFile(name, nil)
				return func(failed *string) {
					g := disk.newGuard()
					err := change(g, name)
					got, want := disk.takeCalls("sync", op), []string{op + " " + name}
					if isMarker {
						want = []string{"sync store", want[0]}
					}
					switch *failed {
					case "":
						if err != nil || !slices.Equal(got, want) {
							t.Errorf("got %q and %v, want %q", got, err, want)
						}
					case "open store", "sync store", "close store":
						if !g.HasFailed.Load() || slices.Contains(got, op+" "+name) {
							t.Errorf("%q has failed: got %q; failed: %t", *failed, got, g.HasFailed.Load())
						}
					}
				}
			})
		}
	}
}

// Pebble survives a cancellation only where it creates an SSTable of a compaction.
func TestCancelCompactions(t *testing.T) {
	g := newTestDisk(t).newGuard()
	for _, isSet := range []bool{false, true} {
		g.CancelCompactions.Store(isSet)
		for _, category := range []vfs.DiskWriteCategory{CompactionCategory, FlushCategory} {
			for _, name := range []string{"store/1.sst", "store/1.blob"} {
				var want error
				if isSet && category == CompactionCategory && name == "store/1.sst" {
					want = pebble.ErrCancelledCompaction
				}
				if _, err := g.Create(name, category); !errors.Is(err, want) {
					t.Errorf("%s of %s, cancelled %t: got %v", name, category, isSet, err)
				}
			}
		}
	}
}

func TestGetDiskUsageCallsHook(t *testing.T) {
	g, calls := newTestDisk(t).newGuard(), 0
	for _, g.OnDiskUsage = range []func(){nil, func() { calls++ }} {
		if usage, err := g.GetDiskUsage("store"); err != nil || usage.AvailBytes == 0 {
			t.Errorf("got %+v, %v", usage, err)
		}
	}
	if calls != 1 {
		t.Errorf("the hook was called %d times", calls)
	}
}
