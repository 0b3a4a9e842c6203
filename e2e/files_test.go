package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

// repoPath returns the absolute path of a file in the repository, such as "docs/TLS.md".
func repoPath(name string) string { return filepath.Join(repoRoot(), name) }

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

// lockDir waits for an exclusive lock on a directory. The lock excludes both other processes and other
// goroutines. The kernel releases it if the process exits.
func lockDir(dir string) (unlock func(), err error) {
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
