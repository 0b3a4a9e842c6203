// Package causal implements the records of always-writable (eventually consistent) keys, a variant
// of dotted version vectors. Any node may change such a key, so changes can be concurrent. A record
// keeps every version that has not been replaced, and a causal context of the changes it has seen.
// Data moves between nodes only through Merge. See docs/decisions/always-writable-keys.md.
//
// Records share slices, which must never be modified.
//
// # Terms
//
//   - A [Dot] identifies one change, and a [Context] is the set of dots that a record has seen.
//   - A value is what one write has stored. A renewal, such as a touch, makes a new [Version] of the same value.
//   - An edit computes a new value from an old one, and supersedes the concurrent renewals of the old one (edit.go).
//   - A sibling is one of a key's concurrent values, as a client reads it. Concurrent counters can add up to one
//     sibling (counter_read.go).
//   - The winner is the sibling that a plain read returns (read.go).
//   - No context needs to list the dots that a [kv.Watermark] covers.
//   - A late write follows a flush that its node had missed, and survives that flush (flush.go).
//   - A [Retry] cancels the earlier attempts at a set (retry.go).
//   - A stored record consists of a [Head] and its causal metadata (encode.go).
//   - [Counter] defines a counter's first value, origin and start. It keeps its increments in a [Lane] per proposer.
//   - A [Removal] describes the increments that a delete, a flush or an overwrite has observed (removal.go).
//   - A version is revised when a removal changes its counter. It keeps its dots.
//   - A legacy counter has the format of releases up to 0.8.0 (legacy_convert.go).
//   - The proposer of a dot is the node with its seat. An [Interval] is a range of one proposer's dots.
//
// [Env.Apply] runs a client's operation on a record (apply.go), by the rule in basis.go. receive.go merges the records
// that other nodes send.
package causal

import (
	"cmp"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Dot identifies one change of a key. It is a ballot that is used once and is higher than any its coordinator has
// seen for the key. Its seat identifies the proposer, and its counter roughly follows the clock.
type Dot = kv.Ballot

// Version is one state of a value. A change that keeps the value's bytes and flags creates a new version of the same
// value. Any other change creates a new value.
type Version struct {
	Dot      Dot // The change that created this version
	ValueDot Dot // The change that created its value
	// Epoch is the epoch in which the value was written. flush_all removes values of earlier
	// epochs.
	Epoch kv.Epoch
	// Tombstone means that the value was deleted, has expired or was flushed.
	Tombstone bool
	Item      kv.Item
	// Counter is the state of a number that has started as a counter or was incremented, or nil.
	Counter *Counter
	// Legacy and LegacyRemoval take the place of Counter and Context.Removals in a record of an earlier release.
	Legacy        *LegacyCounter
	LegacyRemoval *LegacyRemoval
	// Attempt is the attempt that wrote the value if a retry may cancel it, or else 0. When the router
	// retries a set at another node, Merge turns the values of earlier attempts into tombstones.
	Attempt Attempt
	// Clock is the write time as a ballot counter, or 0 if ValueDot is close to that time. A
	// restart moves a node's counters hours ahead, so dots alone cannot order siblings.
	Clock uint64
	// InvalidatedBy is the last change that has marked this value as stale, or 0.
	InvalidatedBy Dot
	// Lineage holds the dots of the values from which edits have computed this one, in the order of a Context
	// (edit.go). It may also hold the value's own dots, and those of renewals.
	Lineage []Interval
}

// writtenAt returns the write time as a ballot counter.
func (v *Version) writtenAt() uint64 { return cmp.Or(v.Clock, v.ValueDot.Counter()) }

func (v *Version) isRevised() bool { return v.Counter != nil && v.Counter.IsRevised }

func (v *Version) hasExpired(now int64) bool { return v.Item.Expiry != 0 && v.Item.Expiry <= now }

func (v *Version) asTombstone() Version {
	return Version{Dot: v.Dot, ValueDot: v.ValueDot, Epoch: v.Epoch, Tombstone: true}
}

// MaxVersions is the maximum number of versions in a record. Callers must reject a merge that exceeds it. Decode
// rejects a record with more versions.
const MaxVersions = 4096

// Record is one node's state of a key. A record without versions is equivalent to no record.
type Record struct {
	// Versions is sorted by (ValueDot, Dot).
	Versions []Version
	// Seen holds the dots of the versions and of every change they replaced.
	Seen Context
}

// MaxDot returns the highest dot of the record's versions.
func (r *Record) MaxDot() (d Dot) {
	for i := range r.Versions {
		d = max(d, r.Versions[i].Dot)
	}
	return d
}

// LastWriteEpoch returns the epoch of the last value or delete. A touch or an expiration keeps it.
func (r *Record) LastWriteEpoch() (e kv.Epoch) {
	for i := range r.Versions {
		e = max(e, r.Versions[i].Epoch)
	}
	return e
}

// FindValue returns the value that a change created, unless the record no longer holds it.
func (r *Record) FindValue(valueDot Dot) (value []byte, ok bool) {
	for i := range r.Versions {
		if v := &r.Versions[i]; v.ValueDot == valueDot && !v.Tombstone {
			return v.Item.Value, true
		}
	}
	return nil, false
}

// hashBit distinguishes hashes from dots. Counters that follow the clock stay below it.
const hashBit = 1 << 63

// Digest identifies the record's versions. Records with equal digests are equivalent: their
// contexts can differ only by changes that no longer matter. The digest is usually the newest dot,
// and otherwise a hash. Records store it and releases compare it, so it must not change.
//
// A single version that is not revised has the same digest before and after a flush has turned it into a tombstone.
// That is harmless, because the flush hides it from clients in both forms. RenewalCounter prevents a collision of the
// hash between two renewals.
func (r *Record) Digest() uint64 {
	if len(r.Versions) == 0 {
		return 0
	}
	if v := &r.Versions[0]; len(r.Versions) == 1 && v.Dot == v.ValueDot && !v.isRevised() {
		return uint64(v.Dot)
	}
	h := uint64(len(r.Versions))
	for i := range r.Versions {
		v := &r.Versions[i]
		h = mixHash(mixHash(h, uint64(v.Dot)), uint64(v.ValueDot))
		// A version that a retry has canceled keeps its dots, so the flag must change the hash for repair to
		// spread the tombstone.
		if v.Tombstone {
			h++
		}
		if v.Counter != nil && (v.Tombstone || v.Counter.IsRevised) {
			h = mixHash(mixHash(h, 0), v.Counter.digest())
		}
	}
	return h | hashBit
}

// MayRenew reports whether op may create a new version of an existing value (renewal.go). Any operation may do so if
// the record has several versions or an expired one, because Env.Apply first replaces superseded and expired versions.
func (r *Record) MayRenew(op *kv.Op, now int64) bool {
	keepsValue := op.Kind == kv.Get || op.Kind == kv.Touch || op.Invalidate
	return keepsValue || len(r.Versions) > 1 || r.HasExpiredVersion(Flush{}, now)
}

// HasExpiredVersion reports whether a version that the flush does not hide has expired. Any operation then changes the
// record, including a read.
func (r *Record) HasExpiredVersion(flush Flush, now int64) bool {
	for i := range r.Versions {
		if v := &r.Versions[i]; v.hasExpired(now) && !flush.Hides(v) {
			return true
		}
	}
	return false
}

// RenewalCounter returns the first counter from n on with which a seat may renew a value (MayRenew). It has the
// parity of the seat.
//
// Digest adds 1 for a tombstone, and then XORs the next dot. The addition flips a run of the lowest bits, so a dot that
// differs in exactly those bits cancels it. Two renewals of one value have such dots if their counters are equal and
// their seats differ in the lowest bit. Repair would then miss the difference.
func RenewalCounter(n uint64, s kv.Seat) uint64 { return n + (n^uint64(s))&1 }

// mixHash adds n to hash h, using the SplitMix64 finalizer.
func mixHash(h, n uint64) uint64 {
	return wire.Mix64(h ^ n)
}
