package harness

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// ScratchDir is a temporary directory that all tests of this process share. Main creates and removes it.
var ScratchDir string

// Main runs the tests of a package. It first waits until no other e2e package of this checkout runs.
// Several packages together therefore load the machine no more than one does, and a test that does not
// call t.Parallel runs alone. That wait counts towards the time that go test prints for the package.
//
// With -short, Main runs no test, because real processes are slow. The full tier passes -short to mean fewer rounds.
func Main(m *testing.M) {
	if err := runTests(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// runTests returns an error only if the setup fails. Package testing exits with the result of m.Run.
func runTests(m *testing.M) error {
	// Most tests wait more than they compute. The command line takes precedence.
	if err := flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))); err != nil {
		return err
	}
	flag.Parse()
	if testing.Short() && !testenv.IsFull() {
		fmt.Println("skipped: the tests of real processes are slow; omit -short")
		return nil
	}

	notice := time.AfterFunc(10*time.Second, func() { fmt.Fprintln(os.Stderr, "waiting for the tests of another e2e package to end") })
	unlock, err := LockDir(RepoPath("e2e"))
	notice.Stop()
	if err != nil {
		return err
	}
	defer unlock()

	if stalls, err = testenv.WatchStalls(); err != nil {
		return fmt.Errorf("starting the stall detector: %w", err)
	}
	if ScratchDir, err = os.MkdirTemp("", "unkai-e2e-"); err != nil {
		return fmt.Errorf("creating the scratch directory: %w", err)
	}
	m.Run()
	if err := os.RemoveAll(ScratchDir); err != nil {
		fmt.Fprintln(os.Stderr, "removing the scratch directory:", err)
	}
	return nil
}
