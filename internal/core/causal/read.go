package causal

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// Concurrent writes leave several versions in a Record. This file turns them into the values that clients read, the
// siblings. Env.Apply and Record.Siblings both take these steps:
//
//  1. Skip tombstones and the values that the key's last flush hides (flush.go).
//  2. Combine the versions of each value, and those that an edit has superseded (edit.go).
//  3. Add up counters (counter_read.go). A record of an earlier release uses the legacy rules instead.

// sibling is one readable value: all versions of a value, or all values of a counter.
type sibling struct {
	newest        *Version // By ValueDot, then Dot; of a sum, the version that supplies the flags
	writtenAt     uint64   // the latest Version.writtenAt
	epoch         kv.Epoch
	item          kv.Item
	invalidatedBy Dot      // The latest Version.InvalidatedBy
	counter       *Counter // The sum of the versions' counters, or nil
	values        []Dot    // The ValueDots that counter includes; may be nil if there is one

	// The state of a legacy counter.
	oldest   Dot            // First ValueDot; differs from newest's if several values add up
	legacy   *LegacyCounter // Merged entries
	removal  *LegacyRemoval // The counters that deletes and flushes have removed from the key
	absorbed []Dot          // The origins of the other counters whose increments it includes
	restart  restart        // Of the record
}

func siblingOf(v *Version) sibling {
	return sibling{
		newest: v, writtenAt: v.writtenAt(), epoch: v.Epoch, item: v.Item, counter: v.Counter, oldest: v.ValueDot,
		invalidatedBy: v.InvalidatedBy,
	}
}

// asCounter returns the sibling's counter, or the one that an increment would continue, or nil.
func (s *sibling) asCounter() *Counter {
	switch {
	case s.counter != nil:
		return s.counter
	case s.legacy != nil:
		return convertCounter(s.legacy, s.newest.ValueDot)
	}
	return s.newest.asCounter()
}

// removedRank is 1 for the remainder of a removed counter, and 0 for any other sibling. Counter.Start is 0 once a
// delete, a flush or an overwrite has observed the counter's first value.
func (s *sibling) removedRank() int {
	if s.counter != nil && s.counter.Start == 0 {
		return 1
	}
	return 0
}

// hasVersion reports whether v belongs to s. If a node missed the flush and started a legacy counter after it,
// counterOf gives that counter the origin that the other nodes use.
func (s *sibling) hasVersion(v *Version, flush Flush) bool {
	if s.legacy != nil && v.Legacy != nil && !s.restart.separates(s.legacy, v.Legacy) {
		if origin := flush.counterOf(v).Origin; origin == s.legacy.Origin || slices.Contains(s.absorbed, origin) {
			return true
		}
	}
	return s.newest.ValueDot == v.ValueDot || slices.Contains(s.values, v.ValueDot)
}

// compare orders siblings newest first. The epoch takes precedence, so that the winner stays the
// same when others are flushed. The remainder of a removed counter is not a total, so it follows the value that has
// replaced that counter.
func (s sibling) compare(o sibling) int {
	return cmp.Or(cmp.Compare(o.epoch, s.epoch), cmp.Compare(s.removedRank(), o.removedRank()),
		cmp.Compare(o.writtenAt, s.writtenAt), cmp.Compare(o.newest.ValueDot, s.newest.ValueDot))
}

// appendSiblings appends the live siblings, winner first. It skips flushed values.
func (r *Record) appendSiblings(dst []sibling, flush Flush) []sibling {
	visible, _ := r.withoutSuperseded(0)
	if hasCounter(visible.Versions) {
		return visible.appendWithCounters(dst, flush)
	}
	out := visible.combineVersions(dst, flush, visible.lastRestart(flush))
	// Two further rules add up legacy counters. joinFamilies sums those that release 0.7.0 started on the same absent
	// key. absorbRemoved adds the continuation of a removed counter to the number that has replaced it.
	added := joinFamilies(out[len(dst):]) // Both calls shorten the slice in place
	added = absorbRemoved(added)
	return out[:len(dst)+len(added)]
}

// combineVersions takes steps 1 and 2. It also adds up the legacy counters that have the same origin.
func (r *Record) combineVersions(dst []sibling, flush Flush, at restart) []sibling {
	start := len(dst)
next:
	for i := range r.Versions {
		v := &r.Versions[i]
		if v.Tombstone || flush.Hides(v) {
			continue
		}
		for j := range dst[start:] {
			if s := &dst[start+j]; s.hasVersion(v, flush) {
				s.addVersion(v)
				continue next
			}
		}
		dst = append(dst, siblingOf(v))
		s := &dst[len(dst)-1]
		s.legacy, s.removal, s.restart = flush.counterOf(v), v.LegacyRemoval, at
	}
	r.orderSiblings(dst[start:])
	return dst
}

// orderSiblings sorts the record's siblings, and gives them its CAS unique.
func (r *Record) orderSiblings(all []sibling) {
	if len(all) == 0 || len(r.Versions) == 1 { // A single version already has the record's CAS unique
		return
	}
	slices.SortFunc(all, sibling.compare)
	cas := r.CAS()
	for i := range all {
		all[i].item.CAS = cas
	}
}

// addVersion adds a version that sorts after the previous ones. The latest expiration time wins,
// because the client that set it expects the value to last that long.
func (s *sibling) addVersion(v *Version) {
	s.removal = s.removal.mergedWith(v.LegacyRemoval)
	it := v.Item
	s.addInvalidation(v)
	it.Won = s.item.Won
	if s.invalidatedBy != 0 {
		it.Stale, it.CAS = s.item.Stale, s.item.CAS
	}
	it.Expiry = laterExpiry(it.Expiry, s.item.Expiry)
	if s.legacy != nil {
		s.legacy = s.legacy.mergedWith(v.Legacy)
		if s.oldest != v.ValueDot {
			it.Value = formatNumber(s.legacy.total(), it.Value) // Keeps the value's explicit index terms
		}
	}
	s.newest = v
	s.writtenAt = max(s.writtenAt, v.writtenAt())
	s.epoch = max(s.epoch, v.Epoch)
	s.item = it
}

// addInvalidation merges the state of memcached's meta protocol. The last invalidation supplies the CAS unique, and
// revokes any right to recache that a client has won without seeing it.
func (s *sibling) addInvalidation(v *Version) {
	switch {
	case v.InvalidatedBy > s.invalidatedBy:
		s.invalidatedBy = v.InvalidatedBy
		s.item.Stale, s.item.Won, s.item.CAS = true, v.Item.Won, v.Item.CAS
	case v.InvalidatedBy == s.invalidatedBy:
		s.item.Won = s.item.Won || v.Item.Won
	}
}

// laterExpiry returns the later of two expiration times. 0 means never.
func laterExpiry(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// Siblings appends all live items, winner first. Each has the CAS unique that covers them all.
// Nodes with the same versions pick the same winner.
func (r *Record) Siblings(dst []kv.Item, flush Flush) []kv.Item {
	var buf [4]sibling
	for _, s := range r.appendSiblings(buf[:0], flush) {
		dst = append(dst, s.item)
	}
	return dst
}

// UnexpiredSiblings is like Siblings, but omits those that have expired.
func (r *Record) UnexpiredSiblings(flush Flush, now int64) []kv.Item {
	hasExpired := func(it kv.Item) bool { return it.Expiry != 0 && it.Expiry <= now }
	return slices.DeleteFunc(r.Siblings(nil, flush), hasExpired)
}

// CAS returns the record's CAS unique: that of its only value, a hash of several values, or 0 if
// there is none. It depends on values and not versions, so a touch does not change it. It includes
// flushed values, so it does not depend on whether the node knows of the flush. It also includes expired counters and
// revisions, which can change a sum, and the last invalidation.
func (r *Record) CAS() uint64 {
	var last *Version
	var h uint64
	var invalidatedBy Dot
	values, hasLive := 0, false
	visible, _ := r.withoutSuperseded(0)
	for i := range visible.Versions {
		v := &visible.Versions[i]
		if v.isBareTombstone() {
			continue
		}
		isSameValue := last != nil && last.ValueDot == v.ValueDot
		if !isSameValue || last.Tombstone || v.InvalidatedBy > last.InvalidatedBy {
			last = v
		}
		invalidatedBy = max(invalidatedBy, v.InvalidatedBy)
		hasLive = hasLive || !v.Tombstone
		if isSameValue {
			continue
		}
		h = mixHash(h, uint64(v.ValueDot))
		if v.isRevised() {
			h = mixHash(h, v.Counter.digest())
		}
		values++
	}
	switch {
	case !hasLive:
		return 0
	case values == 1:
		return last.Item.CAS
	case invalidatedBy != 0:
		h = mixHash(h, uint64(invalidatedBy))
	}
	return h | hashBit // The bit distinguishes a hash from a dot
}

// HasMultipleVersions reports whether causal metadata has several versions, which may be siblings.
func HasMultipleVersions(meta []byte) bool { return len(meta) > 0 && meta[0]&metaVersions != 0 }

// NeedsSweep reports whether causal metadata may hold work for the sweeper that the head does not show: expiring
// siblings, tombstones, entries that cancel the earlier attempts of a retried write (retry.go), or counter state that
// awaits a watermark (Record.AwaitedCounter).
func NeedsSweep(meta []byte) bool {
	awaitsWatermark := len(meta) > 1 && meta[0]&metaExtras != 0 && meta[1]&(extraRetries|extraAwaitsWatermark) != 0
	return HasMultipleVersions(meta) || awaitsWatermark
}
