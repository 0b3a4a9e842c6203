//go:build unix

package pebblefs

import (
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestRemoveTruncatesOnlyBlobFilesWithoutOtherNames(t *testing.T) {
	const size = 4 * removeStep
	for _, c := range []struct {
		name        string
		hasLink     bool
		unthrottled bool
		wantSize    int64
	}{
		{"000001.blob", false, false, removeStep},
		{"000001.blob", true, false, size},
		{"000001.blob", false, true, size},
		{"000001.sst", false, false, size},
	} {
		g := NewBlobFS(&Guard{FS: vfs.Default, Dir: t.TempDir(), HasFailed: new(atomic.Bool)}, nil, nil)
		g.Unthrottled.Store(c.unthrottled)
		path := filepath.Join(g.Dir, c.name)
		f, err := os.Create(path)
		if err == nil {
			err = f.Truncate(size)
		}
		if err == nil && c.hasLink {
			err = os.Link(path, path+".snapshot")
		}
		if err := errors.Join(err, g.Remove(path)); err != nil {
			t.Fatal(err)
		}
		info, err := f.Stat()
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		if info.Size() != c.wantSize {
			t.Errorf("%+v: the removed file has %d bytes", c, info.Size())
		}
		if err := g.Remove(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%+v: a second removal returned %v", c, err)
		}
	}
}

// A file that cannot be removed keeps its content.
func TestFailedRemovalTruncatesNothing(t *testing.T) {
	disk, path := newTestDisk(t), filepath.Join(t.TempDir(), "000001.blob")
	must(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, 2*removeStep)))
	disk.failCalls("remove", errInjected)
	err := disk.newGuard().removeGradually(path)
	if info, statErr := os.Stat(path); !errors.Is(err, errInjected) || statErr != nil || info.Size() != 2*removeStep {
		t.Errorf("got %v, and the file has changed: %v", err, statErr)
	}
}

// The space of a removed file is free only once its descriptor is closed. New files leak none either.
func TestNoDescriptorIsLeaked(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // A finalizer would close a leaked file.
	dir := t.TempDir()
	lowestFree := func() uintptr {
		f, err := os.Open(dir)
		must(t, err)
		defer func() { must(t, f.Close()) }()
		return f.Fd()
	}
	before, path := lowestFree(), filepath.Join(dir, "000001.blob")
	must(t, errors.Join(createPrivate(path), (&Guard{FS: vfs.Default}).removeGradually(path)))
	if after := lowestFree(); after > before {
		t.Errorf("the lowest free descriptor rose from %d to %d", before, after)
	}
}

// A file with another name frees no space, and a sparse one frees less than its size. Neither can be ballast.
func TestBallastRejectsFilesThatFreeTooLittle(t *testing.T) {
	for name, change := range map[string]func(path string) error{
		"linked": func(path string) error { return os.Link(path, filepath.Join(filepath.Dir(path), "snapshot")) },
		"sparse": func(path string) error { return os.Truncate(path, ballastTarget/2) },
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, BallastPrefix+"0")
		must(t, errors.Join(os.WriteFile(path, []byte("data"), 0o600), change(path)))
		if b, err := OpenBallast(vfs.Default, dir, 2*ballastTarget); err != nil || b.Size() != 0 {
			t.Errorf("a %s file counts as ballast: %v", name, err)
		}
	}
}
