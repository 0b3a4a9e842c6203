package disk

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func eachFile(t *testing.T, dir string, visit func(path string, mode fs.FileMode)) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil {
			visit(path, info.Mode())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestFilesArePrivate(t *testing.T) {
	cfg := testConfig(nil)
	cfg.Dir, cfg.Sync, cfg.ReserveBytes = filepath.Join(fastTempDir(t), "store"), SyncInterval, 1<<20
	checkPrivate := func(path string, mode fs.FileMode) {
		if mode&0o077 != 0 {
			t.Errorf("%s has mode %v", path, mode)
		}
	}
	e := mustOpen(t, cfg)
	client := newTestClient(t, e)
	if err := client.setValues("k", 10_000, 1000); err != nil {
		t.Fatal(err)
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	eachFile(t, cfg.Dir, checkPrivate)

	// Releases up to 0.2.0 created everything world-readable.
	eachFile(t, cfg.Dir, func(path string, mode fs.FileMode) {
		if err := os.Chmod(path, mode|0o055); err != nil {
			t.Fatal(err)
		}
	})
	client.e = mustOpen(t, cfg)
	client.checkAll()
	mustClose(t, client.e)
	eachFile(t, cfg.Dir, checkPrivate)
}
