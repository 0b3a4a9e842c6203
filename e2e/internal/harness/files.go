package harness

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// RepoPath returns the absolute path of a file in the repository, such as "docs/SECURITY.md".
func RepoPath(name string) string { return filepath.Join(repoRoot(), name) }

// repoRoot returns the nearest directory with a go.mod. go test runs in the directory of the package.
var repoRoot = sync.OnceValue(func() string {
	dir, err := os.Getwd()
	for err == nil && dir != filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
	panic("run the e2e tests in the directory of their package, as go test does")
})

// LockDir waits for an exclusive lock on a directory. The lock excludes both other processes and other
// goroutines. The kernel releases it if the process exits.
func LockDir(dir string) (unlock func(), err error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	unlock = func() { _ = f.Close() } // Nothing was written
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		unlock()
		return nil, fmt.Errorf("locking %s: %w", dir, err)
	}
	return unlock, nil
}

// WriteTempConfig writes a file in a new temporary directory, and returns its path.
func WriteTempConfig(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// CopyDir copies a directory of a stopped node and returns the path of the copy.
func CopyDir(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// CorruptLargestFile flips two bits in a stopped node's largest store file with the given extension.
func (m *Member) CorruptLargestFile(t *testing.T, ext string, minSize int64) {
	t.Helper()
	var largest string
	var size int64
	err := filepath.WalkDir(filepath.Join(m.Dir, "store"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ext {
			return err
		}
		info, err := d.Info()
		if err == nil && info.Size() > size {
			largest, size = path, info.Size()
		}
		return err
	})
	if err != nil || size < minSize {
		t.Fatalf("the largest file %q has %d bytes: %v", largest, size, err)
	}
	f, err := os.OpenFile(largest, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}()
	var b [1]byte
	for _, offset := range []int64{size / 4, size / 2} {
		if _, err := f.ReadAt(b[:], offset); err != nil {
			t.Fatal(err)
		}
		b[0] ^= 0x10
		if _, err := f.WriteAt(b[:], offset); err != nil {
			t.Fatal(err)
		}
	}
}
