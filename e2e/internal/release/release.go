// Package release provides the binaries of earlier releases, which it builds from the repository's history.
// A release is identified by its commit. A test passes a list of them to [ForEach].
package release

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// All lists the commits of earlier releases, oldest first. This version opens their data
// directories and backups. CHANGELOG.md has the same list.
var All = []string{
	"a458ef85b74aec073ffdeb4b8fd0154e4c40601d", // 0.1.0
	"a6586b81ff2b5209ce6e5ea69e5df7c21812c148", // 0.2.0
	"2b6d454068fc1b213bd6856da7d45f8e85be0efc", // 0.2.0
	"24ab650f3622e7960a8b6eb849318c91a8cfbebf", // 0.2.0
	"5f1c5efc378aa82d727b368d9eb69ec2b9443a31", // 0.3.0
	"396947e996bd9df6a7879650fda37fd657c3cea3", // 0.4.0
	"f6c33492dbd54651677fd57479636e2bf20fbaf8", // 0.5.0
	"6210e2c4e05346a3b0a5390a935f67ed03e559c4", // 0.6.0
	"5ec4b9eb37c16b39ee68ee362eb10a1c150f7425", // 0.7.0
	"d51ce0e8fda7a55938cd88781052ca9889f98402", // 0.8.0
	"dc359fdfb6037252d3e35e708660348516a08a08", // 0.9.0
}

// These lists select releases from All.
var (
	// Previous has the only release that works in one cluster with this version.
	Previous = All[len(All)-1:]
	// TooOld are upgraded by a full stop.
	TooOld = All[:len(All)-1]
	// WithNamespaces also have backups and always-writable keys.
	WithNamespaces = All[1:]
	// WithExplicitTerms store the index terms that a client supplies.
	WithExplicitTerms = All[2:]
	// WithRecovery have 'unkai recover'.
	WithRecovery = All[5:]
	// WithHashTags store the keys of a hash tag as one record.
	WithHashTags = All[8:]
	// LastTrustingHosts serves other hosts without credentials.
	LastTrustingHosts = All[9]
	// LastWithoutCounterMarks adds up counters with different first values.
	LastWithoutCounterMarks = All[8:9]
)

// IsPrevious reports whether a commit, or a path from Find, is the previous release.
func IsPrevious(program string) bool { return strings.Contains(program, Previous[0]) }

// ForEach runs a test with the binary of each release; see [Find].
func ForEach(t *testing.T, releases []string, test func(t *testing.T, old string)) {
	for _, commit := range releases {
		t.Run(commit[:7], func(t *testing.T) { test(t, Find(t, commit)) })
	}
}

// Find returns the binary of a release. A build can take a minute, so any release but the previous one requires the
// full tier.
func Find(t *testing.T, commit string) string {
	t.Helper()
	if !IsPrevious(commit) {
		harness.RequireFullTier(t)
	}
	program, err := findRelease(commit)
	if errors.Is(err, errNoHistory) {
		testenv.SkipOrFailInCI(t, "%v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}

var errNoHistory = errors.New("the sources of an earlier release are missing: the test needs a clone with full history")

// findRelease returns the binary of a commit. It keeps binaries in the user's cache directory, if there
// is one, and builds each only once however many tests and processes need it.
func findRelease(commit string) (string, error) {
	userCache, err := os.UserCacheDir()
	cache := filepath.Join(userCache, "unkai-e2e")
	if err != nil || os.MkdirAll(cache, 0o755) != nil {
		cache = harness.ScratchDir
	}
	program := filepath.Join(cache, fmt.Sprintf("unkai-%s-%s-%s", commit, runtime.GOOS, runtime.GOARCH))
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	unlock, err := harness.LockDir(cache)
	if err != nil {
		return "", err
	}
	defer unlock()
	if _, err := os.Stat(program); err == nil { // The previous holder of the lock has built it
		return program, nil
	}
	return program, buildRelease(commit, program)
}

// buildRelease builds the binary of a commit at the path program. The build inherits GOFLAGS. If those have -trimpath,
// the packages that have not changed since the commit come from the caller's build cache.
func buildRelease(commit, program string) error {
	dir, err := os.MkdirTemp(harness.ScratchDir, commit)
	if err != nil {
		return err
	}
	sources := dir + ".tar"
	if out, err := exec.Command("git", "-C", harness.RepoPath("."), "archive", "-o", sources, commit).CombinedOutput(); err != nil {
		return fmt.Errorf("%w (git archive %s: %w: %s)", errNoHistory, commit, err, out)
	}
	if out, err := exec.Command("tar", "-x", "-f", sources, "-C", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("unpacking %s: %w: %s", commit, err, out)
	}
	// The rename keeps another test from starting a partly written binary.
	partial := fmt.Sprint(program, ".", os.Getpid())
	cmd := exec.Command("go", "build", "-pgo=off", "-buildvcs=false", "-o", partial, "./cmd/unkai")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building %s: %w\n%s", commit, err, out)
	}
	return os.Rename(partial, program)
}
