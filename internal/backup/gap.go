package backup

import (
	"cmp"
	"slices"
	"sync"
)

// Gap is a range of hashes within one bucket whose keys a backup could not bring up to date.
type Gap struct {
	First  uint64   `json:"first"`
	Last   uint64   `json:"last"`
	Bucket int      `json:"bucket"`
	Cause  GapCause `json:"cause"`
	Key    []byte   `json:"key,omitempty"`   // Set for GapUnreadableKey
	Error  string   `json:"error,omitempty"` // As reported by a node
	// HasEarlierData means that the backup holds all keys of the range as an earlier update read them.
	HasEarlierData bool `json:"has_earlier_data,omitempty"`
}

// GapCause is the reason for a Gap.
type GapCause string

// The causes of Gaps. A backup holds the current keys of suspect and lost buckets, but those may be incomplete. If
// a directory already has a version of such a key, an update keeps that version.
const (
	GapUnavailable   GapCause = "unavailable"
	GapUnreadableKey GapCause = "unreadable"
	GapSuspect       GapCause = "suspect"
	GapLost          GapCause = "lost"
)

// Range returns the hashes of the Gap.
func (g *Gap) Range() Range { return Range{g.First, g.Last} }

// BucketRange returns the hashes of a bucket. The number of buckets is a power of two.
func BucketRange(bucket, buckets int) Range { return partRange(bucket, buckets) }

// Ranges is a set of hashes. Its ranges are sorted and do not touch.
type Ranges []Range

// BucketRanges returns the hashes of the selected buckets.
func BucketRanges(selected []int, buckets int) Ranges {
	var ranges []Range
	for _, b := range selected {
		ranges = append(ranges, BucketRange(b, buckets))
	}
	return mergeRanges(nil, ranges)
}

func gapRanges(gaps []Gap) Ranges {
	var ranges []Range
	for i := range gaps {
		ranges = append(ranges, gaps[i].Range())
	}
	return mergeRanges(nil, ranges)
}

// Contains reports whether hash is in the set.
func (rs Ranges) Contains(hash uint64) bool { return rs.overlaps(Range{hash, hash}) }

func (rs Ranges) overlaps(r Range) bool {
	i, _ := slices.BinarySearchFunc(rs, r.First, func(x Range, first uint64) int { return cmp.Compare(x.Last, first) })
	return i < len(rs) && rs[i].First <= r.Last
}

// maxExampleKeys limits GapGroup.ExampleKeys. A failing disk can make any number of keys unreadable.
const maxExampleKeys = 10

// GapGroup summarizes Gaps of one kind. Commands print it as JSON.
type GapGroup struct {
	Cause          GapCause `json:"cause"`
	HasEarlierData bool     `json:"has_earlier_data"`
	Buckets        []int    `json:"buckets"`        // Sorted
	Keys           int      `json:"keys,omitempty"` // The number of unreadable keys
	ExampleKeys    []string `json:"example_keys,omitempty"`
	FirstError     string   `json:"first_error,omitempty"`
}

// GapReport summarizes Gaps in bounded memory. It is safe for concurrent use.
type GapReport struct {
	mu     sync.Mutex
	groups []GapGroup
}

// Add adds a Gap to the report.
func (r *GapReport) Add(g *Gap) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.groups, func(x GapGroup) bool {
		return x.Cause == g.Cause && x.HasEarlierData == g.HasEarlierData
	})
	if i < 0 {
		i = len(r.groups)
		r.groups = append(r.groups, GapGroup{Cause: g.Cause, HasEarlierData: g.HasEarlierData, FirstError: g.Error})
	}
	group := &r.groups[i]
	if at, found := slices.BinarySearch(group.Buckets, g.Bucket); !found {
		group.Buckets = slices.Insert(group.Buckets, at, g.Bucket)
	}
	if g.Cause == GapUnreadableKey {
		group.Keys++
		if len(group.ExampleKeys) < maxExampleKeys {
			group.ExampleKeys = append(group.ExampleKeys, string(g.Key))
		}
	}
}

// Groups returns the summary, sorted by cause. It is valid until the next call of Add.
func (r *GapReport) Groups() []GapGroup {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.SortStableFunc(r.groups, func(a, b GapGroup) int { return cmp.Compare(a.Cause, b.Cause) })
	return r.groups
}
