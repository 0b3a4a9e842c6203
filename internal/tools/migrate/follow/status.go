package follow

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/redis"
)

// Phase is what a Follower is doing.
type Phase int

// The phases of a Follower.
const (
	Comparing    Phase = iota // It looks for the keys that it would overwrite or delete
	Copying                   // It scans the source
	Following                 // It has caught up, and copies the changes
	Reconnecting              // The source is unreachable
)

// Status is the progress of a Follower.
type Status struct {
	Phase Phase
	// Problem is why the source or the cluster does not respond, or nil.
	Problem error
	// Scanned counts the keys that the current scan has read, of about SourceKeys.
	Scanned, SourceKeys int64
	Keys                int64 // The followed keys in the cluster, including Evicted
	Findings
	// Obstacles are the reasons why a cutover would fail.
	Obstacles []error
	Counts    loader.Counts
	// CurrentAt is the time up to which the cluster has every write of the source. It is zero before the first
	// scan has ended.
	CurrentAt time.Time
	// Steps grows as long as the Follower makes progress.
	Steps int64
}

// Status returns the progress so far.
func (f *Follower) Status() Status {
	counts, stall := f.to.Counts(), f.to.Stall()
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.status
	s.Counts, s.Problem = counts, cmp.Or(stall, s.Problem)
	s.Steps += counts.Total() + counts.Removed
	return s
}

func (f *Follower) updateStatus(change func(*Status)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.status)
}

// Result describes what the cluster lacks of the source, after Run has returned.
func (f *Follower) Result() (report redis.Report) {
	byName := func(a, b *uncopiedKey) int { return cmp.Or(a.Database-b.Database, cmp.Compare(a.Name, b.Name)) }
	for _, key := range slices.SortedFunc(maps.Values(f.uncopied), byName) {
		report.AddSkipped(&key.Key)
	}
	if f.source != nil {
		report.Caveats, report.Unselected = f.source.Caveats(), f.source.CountUnselected()
	}
	return report
}
