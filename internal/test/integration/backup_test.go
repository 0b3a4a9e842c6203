package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// A cluster restored from copies of its data directories returns to the state at the time of the
// copy.
func TestRestoreClusterFromDirectoryCopies(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dirs, copies := [3]string{}, [3]string{}
	peers := [3]string{stableAddr(), stableAddr(), stableAddr()}
	for i := range dirs {
		dirs[i], copies[i] = filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "copy")
	}
	run := func(restored bool, f func(*client)) {
		t.Helper()
		var all []*node.Node
		for i := range dirs {
			var join []string
			if i > 0 {
				join = []string{all[0].PeerAddr()}
			}
			all = append(all, startWith(t, func(c *node.Config) {
				c.DataDir, c.Store, c.Peer, c.Restored = dirs[i], node.StoreDisk, peers[i], restored
			}, join...))
			peers[i] = all[i].PeerAddr()
		}
		awaitSettled(t, 3, all...)
		f(dial(t, all[2]))
		for _, n := range all {
			stop(t, n)
		}
	}
	run(false, func(c *client) { c.fillKeys(0, 100) })
	for i := range dirs {
		if err := os.CopyFS(copies[i], os.DirFS(dirs[i])); err != nil {
			t.Fatal(err)
		}
	}
	run(false, func(c *client) { c.fillKeys(100, 150) })
	for i := range dirs {
		if err := os.RemoveAll(dirs[i]); err != nil {
			t.Fatal(err)
		}
		dirs[i] = copies[i]
	}
	run(true, func(c *client) {
		c.checkKeys(100)
		for i := 100; i < 150; i++ {
			if got := c.roundTrip(fmt.Sprintf("get key%d\r\n", i)); got != "END" {
				t.Fatalf("key%d was written after the copies were made: %s", i, got)
			}
		}
		c.fillKeys(100, 120)
	})
	run(false, func(c *client) { c.checkKeys(120) })
}

// An operator who copies a data directory needs to know which files it contains.
func TestDataDirectoryFilesAreDocumented(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	all, dir := startDiskCluster(t)
	dial(t, all[2]).fillKeys(0, 50)
	stop(t, all[2]) // A running node may have temporary files
	manual, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "reference", "FORMATS.md"))
	if err != nil {
		t.Fatal(err)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		name := f.Name()
		if f.IsDir() {
			name += "/"
		}
		if !strings.Contains(string(manual), "`"+name+"`") {
			t.Errorf("%s is not documented", name)
		}
	}
	if len(files) < 8 {
		t.Errorf("got %d files, want at least 8", len(files))
	}
}
