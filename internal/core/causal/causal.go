// Package causal is the law of always writable keys. Every node that a client
// reaches may change such a key, so two changes may know nothing of each other.
// A record therefore keeps all versions that nobody has replaced, and a context:
// which changes it has seen. Merging records is the only way in which data moves.
//
// Records are values. Nothing writes to the slices that they share.
package causal

import (
	"cmp"

	"unkai"
)

// Dot names a change of a key: a ballot that is used once, above all that its
// coordinator has seen of the key.
type Dot = unkai.Ballot

// Version is what a change made of a value. Changes of its expiry or its marks
// make new versions of the same value; all others make a new value.
type Version struct {
	Dot      Dot // of the change that made this version
	ValueDot Dot // of the change that made its value
	// Epoch of the value: flush_all removes the values of earlier epochs.
	Epoch unkai.Epoch
	// Tombstone: there is nothing to read; the value was deleted, expired or flushed.
	Tombstone bool
	Item      unkai.Item
	// Counter of a number that adds up with others of the same origin; or nil.
	Counter *Counter
	// Attempt that wrote the value, if a retry may cancel it; or 0.
	Attempt Attempt
	// Clock is the counter that the clock gave when the value was written, if Value is not close
	// to that; or 0. A restart moves a node's counters hours ahead, so they cannot order siblings.
	Clock uint64
}

// writtenAt is when the value was written, as a counter.
func (v *Version) writtenAt() uint64 { return cmp.Or(v.Clock, v.ValueDot.Counter()) }

// emptied is the version without its value.
func (v *Version) emptied() Version {
	return Version{Dot: v.Dot, ValueDot: v.ValueDot, Epoch: v.Epoch, Tombstone: true}
}

// MaxVersions is how many versions a record can have. Each coordinator adds at most one
// while it is cut off, so that nobody gets there; a merge that would is to be refused.
const MaxVersions = 4096

// Record is what one node knows of a key. Without versions it says no more than
// its absence would.
type Record struct {
	// Versions are in ascending order of (Value, Dot).
	Versions []Version
	// Seen are all changes that the versions stand for or have replaced.
	Seen Context
}

// MaxDot is the highest dot of all versions.
func (r *Record) MaxDot() (d Dot) {
	for i := range r.Versions {
		d = max(d, r.Versions[i].Dot)
	}
	return d
}

// hashed marks sums, so that none of them is taken for a dot: those of 48-bit
// counters that follow the clock stay below for thousands of years.
const hashed = 1 << 63

// Digest stands for the versions: records with equal ones say the same. What else
// they have seen may differ, but only by changes that can't matter any more.
// Usually it is the newest dot, and else above it.
func (r *Record) Digest() uint64 {
	if len(r.Versions) == 0 {
		return 0
	}
	if v := &r.Versions[0]; len(r.Versions) == 1 && v.Dot == v.ValueDot {
		return uint64(v.Dot)
	}
	h := uint64(len(r.Versions))
	for i := range r.Versions {
		v := &r.Versions[i]
		h = mix(mix(h, uint64(v.Dot)), uint64(v.ValueDot))
		if v.Tombstone {
			h++
		}
	}
	return h | hashed
}

// mix adds a number to a sum, with the finalizer of SplitMix64.
func mix(h, n uint64) uint64 {
	h = (h ^ n) + 0x9e3779b97f4a7c15
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}
