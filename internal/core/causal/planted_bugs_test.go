package causal_test

import (
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/test/testenv"
)

// plantedBugs are tempting but unsafe simplifications of the protocol.
var plantedBugs = []struct {
	name   string
	rules  rules
	config string // Name of a configuration; empty means random histories
}{
	// A node writes x as a hint, hands it off and forgets it. It then writes y, whose vector wrongly covers x.
	{"version vectors", rules{onWrite: func(r *causal.Record, d causal.Dot) {
		r.Seen = r.Seen.Union(causal.Context{Intervals: []causal.Interval{{Seat: d.Seat(), First: 1, Last: d.Counter()}}})
	}}, ""},
	// The same failure occurs after an old copy of the record returns.
	{"extend any own interval", rules{editEnv: func(l *causal.Env) { l.CompleteSince = 0 }}, ""},
	// The interval covers a write that was lost locally but reached another replica.
	{"extend after a crash", rules{extendAfterCrash: true}, ""},
	// Replicas differ but compare equal.
	{"a delete without a dot", rules{onWrite: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.DeleteFunc(slices.Clone(r.Versions), func(v causal.Version) bool { return v.Tombstone && v.ValueDot == d })
	}}, ""},
	// A hint or a delayed copy resurrects the value.
	{"purge when all replicas hold the tombstone", rules{purgeAtOnce: true}, ""},
	// A partitioned node writes below the watermark.
	{"promises of replicas only", rules{replicasOnly: true}, ""},
	// The running changes depend on earlier reads.
	{"promise before what is under way has ended", rules{promiseEarly: true}, "an expiry beside a touch elsewhere"},
	// One replica accepts a version that the others have passed.
	{"promise, but take old copies", rules{acceptOldCopies: true}, "a copy of what its writer has lost"},
	// A restarted node has lost its promise, and accepts such a version.
	{"a second round below the first", rules{allowLowerRound: true}, "a watermark that falls"},
	// A new node with a slow clock writes below the watermark.
	{"no proposer limit", rules{anySeat: true}, ""},
	// A session is touched from an old read while the others forget that it expired.
	{"one round is enough", rules{oneRound: true}, "an expiry beside a touch elsewhere"},
	// One corrupt record deletes the key everywhere.
	{"nothing here means deleted", rules{missingIsDeleted: true}, "a delete beside a write elsewhere"},
	// The others drop the tombstone before they have the watermark, and a late hint resurrects the value.
	{"tell others that there is nothing", rules{replicateAbsence: true}, "replicas that have forgotten are compared"},
	// A duplicate of a late touch arrives after the tombstone is purged.
	{"merge copies without the watermark", rules{mergeWithoutWatermark: true}, "a delete beside a touch elsewhere"},
	// The value has since been deleted and purged.
	{"install late repairs", rules{lateRepairs: true}, "a repair that comes late"},
	// A session that was deleted on one side returns.
	{"touch as a plain write", rules{onWrite: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			if v := &r.Versions[i]; v.Dot == d && !v.Tombstone && len(r.Versions) == 1 {
				v.ValueDot = d
			}
		}
	}}, ""},
	// A session that was touched on the other side is lost.
	{"expiry as a plain tombstone", rules{onWrite: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			if v := &r.Versions[i]; v.Dot == d && v.Tombstone && len(r.Versions) == 1 {
				v.ValueDot = d
			}
		}
	}}, ""},
	// A merge lifts a flushed value into the new epoch.
	{"one epoch for a record with siblings", rules{onMerge: func(r *causal.Record) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			for _, v := range r.Versions {
				r.Versions[i].Epoch = max(r.Versions[i].Epoch, v.Epoch)
			}
		}
	}}, ""},
	// A node that forgot the key and then receives an old copy loses increments.
	{"one lane for each node", rules{onWrite: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			if v := &r.Versions[i]; v.Counter != nil {
				c := *v.Counter
				c.Lanes = nil
				for _, l := range v.Counter.Lanes {
					if n := len(c.Lanes); n > 0 && c.Lanes[n-1].Seat == l.Seat {
						added := &c.Lanes[n-1].Added
						added.Last, added.Sum = l.Added.Last, added.Sum+l.Added.Sum-l.Removed.Sum
					} else {
						c.Lanes = append(c.Lanes, l)
					}
				}
				v.Counter = &c
			}
		}
	}}, ""},
	// A concurrent increment restores the old total.
	{"a reset without a removal", rules{onWrite: func(r *causal.Record, _ causal.Dot) { r.Seen.Removals = nil }}, ""},
}

func TestPlantedBugsAreFound(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			for _, cfg := range configurations {
				if cfg.name == bug.config {
					if violation, _ := cfg.explore(bug.rules); violation == nil {
						t.Error("the bug was not detected")
					}
					return
				}
			}
			for seed := range uint64(100000) {
				if violation, _ := runRandomHistory(seed, bug.rules); violation != "" {
					t.Logf("seed %d: %s", seed, violation)
					return
				}
			}
			t.Error("the bug was not detected")
		})
	}
}
