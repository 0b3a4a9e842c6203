// Package e2e tests the real binary from outside: real processes on real sockets, beside a real
// memcached and real clients, with kills and full disks. See docs/internals/TESTING.md.
package e2e

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"unkai/internal/testenv"
)

var (
	update = flag.Bool("update", false, "rewrite testdata/*.txt with what memcached answers")

	// seedFlag starts every random choice of a run, the same each time; 0 takes a new one.
	seedFlag = envNumber("UNKAI_E2E_SEED", 1)
	inCI     = os.Getenv("UNKAI_CI") == "1"

	scratch string // for what all tests share
)

func TestMain(m *testing.M) {
	// Most tests wait more than they compute. The command line takes precedence.
	if err := flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
	flag.Parse()
	var err error
	if scratch, err = os.MkdirTemp("", "unkai-e2e-"); err != nil {
		fmt.Fprintln(os.Stderr, "making a directory for the tests:", err)
		os.Exit(1)
	}
	if stalls, err = testenv.WatchStalls(); err != nil {
		fmt.Fprintln(os.Stderr, "watching the machine:", err)
		os.Exit(1)
	}
	code := m.Run()
	if err := os.RemoveAll(scratch); err != nil {
		fmt.Fprintln(os.Stderr, "removing the directory of the tests:", err)
	}
	os.Exit(code)
}

// binary is the path of unkai, built once for the whole run unless one is given.
var binary = sync.OnceValues(func() (string, error) {
	if given := os.Getenv("UNKAI_E2E_BINARY"); given != "" {
		return given, nil
	}
	if err := touchSources(); err != nil {
		return "", err
	}
	path := filepath.Join(scratch, "unkai")
	// Profile-guided optimization would compile every dependency again.
	args := []string{"build", "-pgo=off", "-o", path}
	if os.Getenv("UNKAI_E2E_RACE") == "1" {
		args = append(args, "-race")
	}
	if out, err := exec.Command("go", append(args, "unkai/cmd/unkai")...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("building unkai: %w\n%s", err, out)
	}
	return path, nil
})

// built is binary, for a test.
func built(t testing.TB) string {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// touchSources looks at every source of the binary. go test keeps a result until
// a file changes that the test has looked at, and it does not see what go build
// looks at.
func touchSources() error {
	for _, dir := range []string{"../cmd", "../internal", "../go.mod"} {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err == nil {
				_, err = os.Stat(path)
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil // an editor's file, gone again
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("looking at the sources: %w", err)
		}
	}
	return nil
}

// skip leaves a test out because this machine lacks something. In CI nothing
// may be left out, so there it fails: this is the one place that decides it.
func skip(t testing.TB, format string, args ...any) {
	t.Helper()
	if inCI {
		t.Fatalf("CI must not skip: "+format, args...)
	}
	t.Skipf(format, args...)
}

// thorough reports whether tests run all their rounds and steps.
func thorough() bool { return testenv.IsFull() && !testing.Short() }

// long skips a test outside the full tier, because it is slow or only checks timing.
func long(t testing.TB) {
	t.Helper()
	if !testenv.IsFull() {
		t.Skipf("full tier only: UNKAI_FULL=1 go test ./e2e -run '^%s$'", t.Name())
	}
}

// timed marks a test that calls missedDeadline. It runs alone in the full tier, where timing is
// checked, and in parallel otherwise.
func timed(t *testing.T) {
	if !thorough() {
		t.Parallel()
	}
}

// missedDeadline reports a slow operation, or an error that a timeout can cause. A busy machine
// causes both, so they fail the test in the full tier only.
func missedDeadline(t testing.TB, format string, args ...any) {
	t.Helper()
	if thorough() {
		t.Errorf(format, args...)
	} else {
		t.Logf("not checked in this tier: "+format, args...)
	}
}

// need returns the path of a program, or skips the test.
func need(t testing.TB, program, debian string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		skip(t, "%s is missing (Debian: %s)", program, debian)
	}
	return path
}

// envNumber reads a number that shapes a run.
func envNumber(name string, otherwise int64) int64 {
	s := os.Getenv(name)
	if s == "" {
		return otherwise
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s=%q is not a number", name, s))
	}
	return n
}

// seed is where a test's random choices start; a failed test names it.
func seed(t testing.TB) uint64 {
	s := uint64(seedFlag)
	if s == 0 {
		s = uint64(rand.Uint32()) + 1
	}
	t.Cleanup(func() {
		if t.Failed() {
			all := ""
			if testenv.IsFull() {
				all = "UNKAI_FULL=1 "
			}
			t.Logf("replay: %sUNKAI_E2E_SEED=%d go test ./e2e -run '^%s$'", all, s, t.Name())
		}
	})
	return s
}

// random is a source for one actor of a test with that seed.
func random(seed uint64, actor int) *rand.Rand {
	return rand.New(rand.NewPCG(seed, uint64(actor)))
}
