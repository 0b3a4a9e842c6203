package harness

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// buildBinary builds unkai once per process and returns its path. UNKAI_E2E_BINARY overrides it.
var buildBinary = sync.OnceValues(func() (string, error) {
	if given := os.Getenv("UNKAI_E2E_BINARY"); given != "" {
		return given, nil
	}
	if err := statSources(); err != nil {
		return "", err
	}
	path := filepath.Join(ScratchDir, "unkai")
	// Unlike go build, go run keeps the executable in the build cache, so only the first package links it.
	// With -exec cp, it copies the executable instead of running it. Profile-guided optimization would
	// compile every dependency again.
	args := []string{"run", "-exec", "cp", "-pgo=off"}
	if os.Getenv("UNKAI_E2E_RACE") == "1" {
		// An instrumented bcrypt can outlast a request's timeout on a busy machine.
		args = append(args, "-race", "-gcflags=golang.org/x/crypto/blowfish=-race=false")
	}
	if out, err := exec.Command("go", append(args, "unkai/cmd/unkai", path)...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("building unkai: %w\n%s", err, out)
	}
	return path, nil
})

// BinaryPath returns the path of the unkai binary under test.
func BinaryPath(t testing.TB) string {
	t.Helper()
	path, err := buildBinary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// statSources stats every source file of the binary, so that a change invalidates cached test
// results. go test tracks the files that the test accesses, but not those that the go command reads.
func statSources() error {
	for _, dir := range []string{"client", "cmd", "embed", "internal", "go.mod"} {
		err := filepath.WalkDir(RepoPath(dir), func(path string, _ fs.DirEntry, err error) error {
			if err == nil {
				_, err = os.Stat(path)
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil // An editor's temporary file was removed
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("walking the sources: %w", err)
		}
	}
	return nil
}
