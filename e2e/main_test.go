// Package e2e tests the unkai binary as a black box. The tests run real processes, compare them
// with memcached, use real client libraries, and inject crashes, network partitions and disk
// faults. See docs/internals/TESTING.md.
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

	"unkai/internal/test/testenv"
)

var (
	update = flag.Bool("update", false, "rewrite testdata/*.txt with the replies of memcached")

	// seedFlag seeds all random choices of a run. The value 0 picks a random seed.
	seedFlag = envInt("UNKAI_E2E_SEED", 1)

	scratchDir string // Shared by all tests
)

func TestMain(m *testing.M) {
	// Most tests wait more than they compute. The command line takes precedence.
	if err := flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
	flag.Parse()
	var err error
	if scratchDir, err = os.MkdirTemp("", "unkai-e2e-"); err != nil {
		fmt.Fprintln(os.Stderr, "creating the scratch directory:", err)
		os.Exit(1)
	}
	if stalls, err = testenv.WatchStalls(); err != nil {
		fmt.Fprintln(os.Stderr, "starting the stall detector:", err)
		os.Exit(1)
	}
	code := m.Run()
	if err := os.RemoveAll(scratchDir); err != nil {
		fmt.Fprintln(os.Stderr, "removing the scratch directory:", err)
	}
	os.Exit(code)
}

// buildBinary builds unkai once per run and returns its path. UNKAI_E2E_BINARY overrides it.
var buildBinary = sync.OnceValues(func() (string, error) {
	if given := os.Getenv("UNKAI_E2E_BINARY"); given != "" {
		return given, nil
	}
	if err := statSources(); err != nil {
		return "", err
	}
	path := filepath.Join(scratchDir, "unkai")
	// Profile-guided optimization would compile every dependency again.
	args := []string{"build", "-pgo=off", "-o", path}
	if os.Getenv("UNKAI_E2E_RACE") == "1" {
		// An instrumented bcrypt can outlast a request's timeout on a busy machine.
		args = append(args, "-race", "-gcflags=golang.org/x/crypto/blowfish=-race=false")
	}
	if out, err := exec.Command("go", append(args, "unkai/cmd/unkai")...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("building unkai: %w\n%s", err, out)
	}
	return path, nil
})

// binaryPath returns the path of the unkai binary under test.
func binaryPath(t testing.TB) string {
	t.Helper()
	path, err := buildBinary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// statSources stats every source file of the binary, so that a change invalidates cached test
// results. go test tracks the files that the test accesses, but not those that go build reads.
func statSources() error {
	for _, dir := range []string{"../client", "../cmd", "../embed", "../internal", "../go.mod"} {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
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

// requireFullTier skips a test outside the full tier, because it is slow or only checks timing.
func requireFullTier(t testing.TB) {
	t.Helper()
	if !testenv.IsFull() {
		t.Skipf("full tier only: UNKAI_FULL=1 go test ./e2e -run '^%s$'", t.Name())
	}
}

// requireIdleMachine restricts a test to the full tier without the race detector, because a slow machine
// could fail its requests. The test must not call t.Parallel.
func requireIdleMachine(t testing.TB) {
	t.Helper()
	requireFullTier(t)
	if testing.Short() {
		t.Skip("needs the machine's full speed; omit -short")
	}
}

func envInt(name string, fallback int64) int64 {
	s := os.Getenv(name)
	if s == "" {
		return fallback
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s=%q is not a number", name, s))
	}
	return n
}

// testSeed returns the test's random seed. If the test fails, it logs the command to replay it.
func testSeed(t testing.TB) uint64 {
	s := uint64(seedFlag)
	if s == 0 {
		s = uint64(rand.Uint32()) + 1
	}
	t.Cleanup(func() {
		if t.Failed() {
			tierEnv := ""
			if testenv.IsFull() {
				tierEnv = "UNKAI_FULL=1 "
			}
			t.Logf("replay: %sUNKAI_E2E_SEED=%d go test ./e2e -run '^%s$'", tierEnv, s, t.Name())
		}
	})
	return s
}

// newRand returns an independent random stream for one actor of a test.
func newRand(seed uint64, actor int) *rand.Rand {
	return rand.New(rand.NewPCG(seed, uint64(actor)))
}
