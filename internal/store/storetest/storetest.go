// Package storetest is the conformance suite that every store.Engine must pass. [Run] runs its tests on an engine.
//
// Package store defines the terms, such as promise, barrier, candidate, causal metadata, purge and minimum ballot.
// Package kv defines ballots, seats and watermarks. Each file tests one part of the interface. write.go has the
// shared helpers, and [model] is the reference for the property tests.
package storetest

import (
	"testing"

	"unkai/internal/store"
)

// Buckets is the minimum number of buckets of the engine under test.
const Buckets = 16

// Options configures the engine under test.
type Options struct {
	// LimitBytes is the engine's capacity; 0 means unlimited. If an engine has no limit in bytes,
	// its OpenFunc skips the test and gives the reason.
	LimitBytes int64
	// ExactBuckets requires exactly Buckets buckets, so that the top bits of a hash determine its
	// bucket, as in a cluster.
	ExactBuckets bool
}

// OpenFunc creates an empty engine with at least Buckets buckets. The suite closes it.
type OpenFunc func(t *testing.T, opts Options) store.Engine

// Run runs all conformance tests that do not reopen the engine.
func Run(t *testing.T, open OpenFunc) {
	for _, c := range []struct {
		name string
		test func(*testing.T, OpenFunc)
	}{
		{"Absent", testAbsent},
		{"Fields", testFields},
		{"Keys", testKeys},
		{"Values", testValues},
		{"Conditional", testConditional},
		{"Copies", testCopies},
		{"Collisions", testCollisions},
		{"SeparateBuckets", testSeparateBuckets},
		{"Access", testAccess},
		{"Unsynced", testUnsynced},
		{"Order", testOrder},
		{"WriteNew", testWriteNew},
		{"WriteNewRaces", testWriteNewRaces},
		{"WriteNewThenWrite", testWriteNewThenWrite},
		{"Counters", testCounters},
		{"Races", testRaces},
		{"Scan", testScan},
		{"ScanRanges", testScanRanges},
		{"ScanHoldsNoLock", testScanHoldsNoLock},
		{"ScanWhileWritten", testScanWhileWritten},
		{"Snapshot", testSnapshot},
		{"SnapshotIsConsistent", testSnapshotIsConsistent},
		{"Drop", testDrop},
		{"Purge", testPurge},
		{"PurgeAll", testPurgeAll},
		{"Due", testDue},
		{"DueSiblings", testDueSiblings},
		{"DueRaces", testDueRaces},
		{"Model", testModel},
		{"Head", testHead},
		{"Prefetch", testPrefetch},
		{"ScanHeads", testScanHeads},
		{"KeepValue", testKeepValue},
		{"KeepValueConflicts", testKeepValueConflicts},
		{"Promises", testPromises},
		{"ExpectedPromise", testExpectedPromise},
		{"Invalid", testInvalid},
		{"ReplaceCorruptRejectsIntact", testReplaceCorruptRejectsIntact},
		{"CausalMeta", testCausalMeta},
		{"PurgeEventual", testPurgeEventual},
		{"Watermark", testWatermark},
		{"Full", testFull},
		{"Terms", testTerms},
		{"Candidates", testCandidates},
		{"RemoveTermsKeepsRewritten", testRemoveTermsKeepsRewritten},
		{"UnchangedTerms", testUnchangedTerms},
		{"TermsRaces", testTermsRaces},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, open) })
	}
}

// openEngine opens an engine that is closed when the test ends.
func openEngine(t *testing.T, open OpenFunc, opts Options) store.Engine {
	t.Helper()
	e := open(t, opts)
	t.Cleanup(func() { closeEngine(t, e) })
	return e
}

func closeEngine(t testing.TB, e store.Engine) {
	t.Helper()
	if err := e.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
}
