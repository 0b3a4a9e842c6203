// Package testenv describes the environment in which tests run: the test tier, the stalls of
// the machine, its ports and its programs.
package testenv

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
)

// IsFull reports whether this is the full tier (UNKAI_FULL=1), which adds long tests, more
// rounds and bounds on latency.
// The default tier is called the gate.
func IsFull() bool { return os.Getenv("UNKAI_FULL") == "1" }

// IsThorough reports whether tests run all their rounds. It is false in the full tier's runs with
// -race -short, because that tier already runs all rounds without the race detector.
func IsThorough() bool { return IsFull() && !testing.Short() }

// ByTier returns full in a thorough run, and usual otherwise.
func ByTier[T any](usual, full T) T {
	if IsThorough() {
		return full
	}
	return usual
}

// IsLong reports whether the full tier uses its largest sizes (UNKAI_LONG=1), with which it takes several hours.
func IsLong() bool { return IsThorough() && os.Getenv("UNKAI_LONG") == "1" }

// BySize is ByTier, but returns long if IsLong.
func BySize[T any](usual, full, long T) T {
	if IsLong() {
		return long
	}
	return ByTier(usual, full)
}

// IsSampled reports whether a thorough run includes case i of a matrix that is too large for one run. The tier's seed
// selects one case in every stride, so successive runs cover different ones. A long run includes all.
func IsSampled(i, stride int) bool {
	seed, _ := strconv.Atoi(os.Getenv("UNKAI_E2E_SEED")) // Any case will do without a seed
	return IsLong() || IsThorough() && i%stride == seed%stride
}

// SkipIfShort skips a slow test with -short, except in the full tier. If UNKAI_SKIPPED names a file, it appends the
// test's directory and name, so that the gate can then run exactly the tests that -short has omitted.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if !testing.Short() || IsFull() {
		return
	}
	if list := os.Getenv("UNKAI_SKIPPED"); list != "" {
		if err := appendSkipped(list, t.Name()); err != nil {
			t.Fatal(err)
		}
	}
	t.Skip("slow; omit -short")
}

// packageDir is the directory in which go test has started this process. A test may leave it.
var packageDir, packageDirErr = os.Getwd()

func appendSkipped(list, name string) error {
	if packageDirErr != nil {
		return packageDirErr
	}
	f, err := os.OpenFile(list, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	topLevel, _, _ := strings.Cut(name, "/")
	_, err = fmt.Fprintf(f, "%s\t%s\n", packageDir, topLevel)
	return errors.Join(err, f.Close())
}

// SkipIfShortUnlessRace is SkipIfShort for a slow test of concurrent code. The gate passes -short to
// the race detector, which must still run the test.
func SkipIfShortUnlessRace(t testing.TB) {
	t.Helper()
	if !raceEnabled {
		SkipIfShort(t)
	}
}

// SkipAllocsUnderRace skips a test that counts allocations if the race detector is on. The
// detector makes sync.Pool drop items at random, so the counts vary from run to run.
func SkipAllocsUnderRace(t *testing.T) {
	t.Helper()
	SkipUnderRace(t, "allocation counts vary")
}

// SkipUnderRace skips a test that cannot hold if the race detector is on.
func SkipUnderRace(t *testing.T, reason string) {
	t.Helper()
	if raceEnabled {
		t.Skip(reason + " under the race detector; run it without -race")
	}
}

// Reduce returns reduced under the race detector, which makes a test several times slower, and usual otherwise.
func Reduce[T any](usual, reduced T) T {
	if raceEnabled {
		return reduced
	}
	return usual
}

// FixRapidSeed makes the property tests of pgregory.net/rapid repeatable. A test package calls
// it from init. RAPID_SEED and -rapid.seed take precedence.
func FixRapidSeed() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err) // the package does not use rapid
	}
}

// SetRapidChecks sets the number of cases of rapid.Check for one test, which must not be
// parallel. Calling Check in a loop would only repeat the cases of a fixed seed.
func SetRapidChecks(t *testing.T, n int) {
	t.Helper()
	checks := flag.Lookup("rapid.checks").Value
	set := func(value string) {
		if err := checks.Set(value); err != nil {
			t.Fatal(err)
		}
	}
	before := checks.String()
	t.Cleanup(func() { set(before) })
	set(strconv.Itoa(n))
}
