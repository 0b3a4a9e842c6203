package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// With three replicas, a record has at most maxSiblings. It accepts hints up to maxHinted, and is crowded above
// half of that.
const (
	maxSiblings  = kv.MaxBeside + 1
	maxHinted    = maxSiblings / 3
	maxUncrowded = maxHinted / 2
)

// concurrentWrites returns a record in which each of n seats has written a value at a counter.
func concurrentWrites(n int, counter uint64, value string) (record causal.Record) {
	for seat := range kv.Seat(n) {
		write := causalWrite(seat+1, counter, value)
		record.Versions = append(record.Versions, write.Versions...)
		record.Seen.Intervals = append(record.Seen.Intervals, write.Seen.Intervals...)
	}
	return record
}

func TestRecordSizeExceedsLimitInAnyDimension(t *testing.T) {
	limit := RecordSize{10, 20, 30}
	for size, want := range map[RecordSize]bool{limit: false, {11, 0, 0}: true, {0, 21, 0}: true, {0, 0, 31}: true} {
		if size.exceeds(limit) != want {
			t.Errorf("%+v exceeds %+v: want %t", size, limit, want)
		}
	}
}

// A replica merges a hint into its record only up to its share of the limit. A record above a limit need not shrink.
func TestSiblingLimits(t *testing.T) {
	const write, handoff, repair = causal.MergeWrite, causal.MergeHandoff, causal.MergeRepair
	for _, test := range []struct {
		via          string
		reason       causal.MergeReason
		stored, fits int
	}{
		{"merge", write, 1, maxSiblings},
		{"merge", repair, 1, maxSiblings},
		{"merge", handoff, 1, maxHinted},
		{"merge", handoff, 0, maxSiblings},
		{"merge", handoff, maxHinted + 5, maxHinted + 5},
		{"hint store", handoff, 1, maxSiblings},
		{"update", handoff, 1, maxSiblings},
		{"update with hints", write, 1, maxHinted},
	} {
		for _, n := range []int{test.fits, test.fits + 1} {
			t.Run(fmt.Sprint(test, n), func(t *testing.T) {
				f := newFixture(t)
				f.setReplicas(1, 2, 3)
				if test.via == "hint store" {
					f.Local = NewHints(f.store, 1, f.loadView, 1).Local
				}
				f.seed("e", encode(concurrentWrites(test.stored, 5, "old")))
				before, next := f.record("e").Record, concurrentWrites(n, 9, "new")
				c := f.mergeCall("e", next, test.reason)
				if strings.HasPrefix(test.via, "update") {
					c.Causal.Mutate = func(causal.Record) (causal.Record, bool) { return next, true }
					c.Causal.MergesHints = test.via == "update with hints"
				}
				if n == test.fits {
					f.expect(c, f.Update(c), OK, nil)
					f.expectStored("e", "new@9")
				} else {
					f.expect(c, f.Update(c), Failed, ErrTooManySiblings)
					f.expectStored("e", describe(&before))
				}
				f.check()
			})
		}
	}
}

func (f *fixture) expectCrowded(want ...string) {
	f.t.Helper()
	var got []string
	for _, k := range f.CrowdedKeys() {
		got = append(got, fmt.Sprintf("%s:%d", nameOf([]byte(k.Key)), k.Siblings))
		if k.RejectsMerges {
			got[len(got)-1] += " rejects"
		}
		if strings.Contains(k.Describe(), "more wait on other nodes") != k.RejectsMerges {
			f.t.Errorf("%+v is described as %q", k, k.Describe())
		}
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("got the crowded keys %q, want %q", got, want)
	}
}

// A key is reported while its record is crowded. A rejected merge is reported until the record changes.
func TestCrowdedKeyFollowsItsRecord(t *testing.T) {
	f := newFixture(t)
	f.setReplicas(1, 2, 3)
	f.merge("e", concurrentWrites(maxUncrowded, 1, "v"))
	f.merge("e-deleted", concurrentWrites(maxHinted, 1, ""))
	f.expectCrowded()
	crowded := concurrentWrites(maxUncrowded+1, 2, "v")
	f.merge("e", crowded)
	f.expectCrowded("e:43")

	hint := f.mergeCall("e", concurrentWrites(maxHinted+1, 2, "v"), causal.MergeHandoff)
	f.expect(hint, f.Merge(hint), Failed, ErrTooManySiblings)
	f.RecordSiblings(f.call("e"), &crowded, new(encode(crowded))) // As a read does
	f.expectCrowded("e:43 rejects")
	f.merge("e", concurrentWrites(maxUncrowded+2, 3, "v"))
	f.expectCrowded("e:44")

	// The key becomes crowded again while the report finds that its entry is outdated.
	f.merge("e", concurrentWrites(maxUncrowded+2, 4, ""))
	f.store.after("Head", func() { f.merge("e", concurrentWrites(maxUncrowded+3, 5, "v")) })
	f.expectCrowded()
	f.expectCrowded("e:45")
	f.flush()
	f.expectCrowded()
}

// The report has the first few keys, largest first. A key that is no longer crowded makes room for another.
func TestCrowdedKeysAreLimitedAndSorted(t *testing.T) {
	f := newFixture(t)
	f.setReplicas(1, 2, 3)
	for i := range maxCrowdedKeys + 1 {
		f.merge(fmt.Sprint("e", i), concurrentWrites(50+i/2, 1, "value"))
	}
	f.merge("e0", concurrentWrites(60, 2, "value"))
	f.merge("e1", concurrentWrites(50, 2, ""))
	f.expectCrowded("e0:60", "e6:53", "e7:53", "e4:52", "e5:52", "e2:51", "e3:51")
	f.merge("e9", concurrentWrites(55, 1, "value"))
	f.expectCrowded("e0:60", "e9:55", "e6:53", "e7:53", "e4:52", "e5:52", "e2:51", "e3:51")
}
