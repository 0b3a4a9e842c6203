package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

// With every file that is saved the reserve is made whole, and it can be given up to its last
// byte. e2e has the disk full.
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
	for _, n := range []int{10, 1 << 20} { // of a cluster with very many buckets
		b := make([]byte, n)
		if err := file.Save(b); err != nil {
			t.Fatal(err)
		}
		whole := size()
		if whole < leastReserve || whole < 2*int64(n) {
			t.Errorf("with files of %d bytes it is of %d", n, whole)
		}
		if !give(dir, 10_000) || size() > whole-10_000 || size() < whole-30_000 {
			t.Errorf("of %d are left %d", whole, size())
		}
		for give(dir, 10_000) {
		}
		if left := size(); left != 0 {
			t.Errorf("%d bytes are never given", left)
		}
	}
}
