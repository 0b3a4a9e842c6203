// Package testenv describes the environment in which tests run: the test tier, the stalls of
// the machine, its ports and its programs.
package testenv

import (
	"flag"
	"os"
	"strconv"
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

// SkipIfShort skips a slow test with -short, except in the full tier.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() && !IsFull() {
		t.Skip("slow; omit -short")
	}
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

// Reduce returns reduced with -short, and usual otherwise.
func Reduce[T any](usual, reduced T) T {
	if testing.Short() {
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
