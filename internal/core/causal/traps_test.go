package causal_test

import (
	"slices"
	"testing"

	"unkai/internal/core/causal"
)

// traps are rules that tempt, and are wrong.
var traps = []struct {
	name  string
	rules rules
	in    string // a configuration; or random histories
}{
	{"version vectors", rules{wrote: func(r *causal.Record, d causal.Dot) {
		r.Seen = r.Seen.Union(causal.Context{Intervals: []causal.Interval{{Seat: d.Seat(), First: 1, Last: d.Counter()}}})
	}}, ""},
	{"extend any own interval", rules{law: func(l *causal.Env) { l.CompleteSince = 0 }}, ""},
	{"extend after a crash", rules{crashForgets: true}, ""},
	{"a delete without a dot", rules{wrote: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.DeleteFunc(slices.Clone(r.Versions), func(v causal.Version) bool { return v.Tombstone && v.ValueDot == d })
	}}, ""},
	{"purge when all replicas hold the tombstone", rules{purgeAtOnce: true}, ""},
	{"promises of replicas only", rules{replicasOnly: true}, ""},
	{"promise before what is under way has ended", rules{hurries: true}, "an expiry beside a touch elsewhere"},
	{"promise, but take old copies", rules{takeOld: true}, "a copy of what its writer has lost"},
	{"a second round below the first", rules{mayFall: true}, "a watermark that falls"},
	{"no proposer limit", rules{anySeat: true}, ""},
	{"one round is enough", rules{oneRound: true}, "an expiry beside a touch elsewhere"},
	{"nothing here means deleted", rules{lackIsGone: true}, "a delete beside a write elsewhere"},
	{"tell others that there is nothing", rules{tellNothing: true}, "replicas that have forgotten are compared"},
	{"merge copies without the watermark", rules{copyBelow: true}, "a delete beside a touch elsewhere"},
	{"install late repairs", rules{lateRepairs: true}, "a repair that comes late"},
	{"touch as a plain write", rules{wrote: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			if v := &r.Versions[i]; v.Dot == d && !v.Tombstone && len(r.Versions) == 1 {
				v.ValueDot = d
			}
		}
	}}, ""},
	{"expiry as a plain tombstone", rules{wrote: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			if v := &r.Versions[i]; v.Dot == d && v.Tombstone && len(r.Versions) == 1 {
				v.ValueDot = d
			}
		}
	}}, ""},
	{"one epoch for a record with siblings", rules{merged: func(r *causal.Record) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			for _, v := range r.Versions {
				r.Versions[i].Epoch = max(r.Versions[i].Epoch, v.Epoch)
			}
		}
	}}, ""},
	{"one counter entry for each node", rules{wrote: func(r *causal.Record, d causal.Dot) {
		r.Versions = slices.Clone(r.Versions)
		for i := range r.Versions {
			if v := &r.Versions[i]; v.Counter != nil {
				c := *v.Counter
				c.Entries = nil
				for _, e := range v.Counter.Entries {
					if n := len(c.Entries); n > 0 && c.Entries[n-1].Seat == e.Seat {
						c.Entries[n-1].Last, c.Entries[n-1].Sum = e.Last, c.Entries[n-1].Sum+e.Sum
					} else {
						c.Entries = append(c.Entries, e)
					}
				}
				v.Counter = &c
			}
		}
	}}, ""},
}

func TestTrapsAreFound(t *testing.T) {
	for _, trap := range traps {
		t.Run(trap.name, func(t *testing.T) {
			for _, cfg := range configurations {
				if cfg.name == trap.in {
					if wrong, _ := cfg.explore(trap.rules); wrong == nil {
						t.Error("nothing goes wrong")
					}
					return
				}
			}
			for seed := range uint64(100000) {
				if wrong, _ := walk(seed, trap.rules); wrong != "" {
					t.Logf("seed %d: %s", seed, wrong)
					return
				}
			}
			t.Error("nothing goes wrong")
		})
	}
}
