package pebblefs

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

var errInjected = errors.New("input/output error")

func newTestGuard(t *testing.T, inject func(errorfs.Op) error) *Guard {
	mem := vfs.NewMem()
	if err := mem.MkdirAll("store", 0o700); err != nil {
		t.Fatal(err)
	}
	g := &Guard{FS: errorfs.Wrap(mem, errorfs.InjectorFunc(inject)), Dir: "store", HasFailed: new(atomic.Bool)}
	g.Fail = func(error) {
		if g.HasFailed.Swap(true) {
			t.Error("the store has failed twice")
		}
	}
	return g
}

// Every operation on every kind of file follows one rule. A healthy store passes the operation to the disk. An error
// fails the store if the file is critical, and goes to Pebble otherwise. A failed store changes nothing on the disk,
// and reports no error.
func TestGuardHandlesEachErrorByKindOfFile(t *testing.T) {
	operations := map[string]func(*Guard, string, vfs.File) error{
		"write":     func(_ *Guard, _ string, f vfs.File) error { _, err := f.Write([]byte("x")); return err },
		"sync":      func(_ *Guard, _ string, f vfs.File) error { return f.Sync() },
		"sync data": func(_ *Guard, _ string, f vfs.File) error { return f.SyncData() },
		"sync to":   func(_ *Guard, _ string, f vfs.File) error { _, err := f.SyncTo(1); return err },
		"rename":    func(g *Guard, name string, _ vfs.File) error { return g.Rename(name, name) },
		"link":      func(g *Guard, name string, _ vfs.File) error { return g.Link("other", name) },
		"create": func(g *Guard, name string, _ vfs.File) error {
			_, err := g.Create(name, vfs.WriteCategoryUnspecified)
			return err
		},
	}
	isCritical := map[string]bool{
		"store/000001.log": true, "store/MANIFEST-000001": true, "store/000001.sst": false, "store/000001.blob": false,
		"other": false,
	}
	for name, isCritical := range isCritical {
		for what, operation := range operations {
			for _, hasFailed := range []bool{false, true} {
				var isBroken, hasReachedDisk bool
				g := newTestGuard(t, func(errorfs.Op) error {
					if !isBroken {
						return nil
					}
					hasReachedDisk = true
					return errInjected
				})
				f, err := g.Create(name, vfs.WriteCategoryUnspecified)
				if err != nil {
					t.Fatal(err)
				}
				isBroken = true
				g.HasFailed.Store(hasFailed)
				err = operation(g, name, f)
				isHidden := hasFailed || isCritical
				if hasReachedDisk == hasFailed || (err == nil) != isHidden || g.HasFailed.Load() != isHidden {
					t.Errorf("%s %s, failed before: %t: got %v; reached the disk: %t; failed: %t",
						what, name, hasFailed, err, hasReachedDisk, g.HasFailed.Load())
				}
			}
		}
		// An operation that was running during the failure can still return an error.
		g := newTestGuard(t, func(errorfs.Op) error { return nil })
		g.HasFailed.Store(true)
		if err := g.filterError("closing", name, errInjected); err != nil {
			t.Errorf("%s: a failed store reported %v", name, err)
		}
	}
}
