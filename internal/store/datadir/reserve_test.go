package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

// Each Save refills the reserve, and all of it can be released. An e2e test covers a full disk.
func TestReserve(t *testing.T) {
	dir := t.TempDir()
	file := File(filepath.Join(dir, bookFile))
	size := func() int64 {
		s, err := os.Stat(filepath.Join(dir, reserveFile))
		if err != nil {
			t.Fatal(err)
		}
		return s.Size()
	}
	for _, n := range []int{10, 1 << 20} { // the larger size is that of a topology with very many buckets
		b := make([]byte, n)
		if err := file.Save(b); err != nil {
			t.Fatal(err)
		}
		fullSize := size()
		if fullSize < minReserve || fullSize < 2*int64(n) {
			t.Errorf("for files of %d bytes the reserve has only %d", n, fullSize)
		}
		if !releaseReserve(dir, 10_000) || size() > fullSize-10_000 || size() < fullSize-30_000 {
			t.Errorf("the reserve shrank from %d to %d bytes", fullSize, size())
		}
		for releaseReserve(dir, 10_000) {
		}
		if left := size(); left != 0 {
			t.Errorf("%d bytes cannot be released", left)
		}
	}
}
