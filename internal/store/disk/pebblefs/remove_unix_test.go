//go:build unix

package pebblefs

import (
	"errors"
	"os"
	"path/filepath"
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
