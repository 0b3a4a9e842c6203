package causal

import (
	"cmp"
	"slices"

	"unkai"
)

// Concurrent writes leave several versions in a Record. This file turns them into the values that clients read, the
// siblings. Env.Apply and Record.Siblings both take these steps:
//
//  1. Skip tombstones and the values that the key's last flush hides (flush.go).
//  2. Combine the versions of each value, and the counters with the same origin (legacy_counter.go).
//  3. Add up the families of counters that release 0.7.0 has written (legacy_family.go).
//  4. Add a removed counter's concurrent increments to the number that has replaced it (legacy_removal.go).

// sibling is one readable value: all versions of a value, or all values of a counter.
type sibling struct {
	newest    *Version // By ValueDot, then Dot
	oldest    Dot      // First ValueDot; differs from newest's if several values add up
	writtenAt uint64   // the latest Version.writtenAt
	epoch     unkai.Epoch
	item      unkai.Item
	legacy    *LegacyCounter // Merged entries; nil if the value is not a counter
	removal   *LegacyRemoval // The counters that deletes and flushes have removed from the key (legacy_removal.go)
	absorbed  []Dot          // The origins of the other counters whose increments it includes
	restart   restart        // Of the record
}

// hasVersion reports whether v belongs to s. If a node missed the flush and started a counter after it, counterOf
// gives that counter the origin that the other nodes use.
func (s *sibling) hasVersion(v *Version, flush Flush) bool {
	if s.legacy != nil && v.Legacy != nil && !s.restart.separates(s.legacy, v.Legacy) {
		if origin := flush.counterOf(v).Origin; origin == s.legacy.Origin || slices.Contains(s.absorbed, origin) {
			return true
		}
	}
	return s.newest.ValueDot == v.ValueDot
}

// compare orders siblings newest first. The epoch takes precedence, so that the winner stays the
// same when others are flushed.
func (s sibling) compare(o sibling) int {
	return cmp.Or(cmp.Compare(o.epoch, s.epoch), cmp.Compare(o.writtenAt, s.writtenAt),
		cmp.Compare(o.newest.ValueDot, s.newest.ValueDot))
}

// appendSiblings appends the live siblings, winner first. It skips flushed values.
func (r *Record) appendSiblings(dst []sibling, flush Flush) []sibling {
	out := r.combineVersions(dst, flush, r.lastRestart(flush))
	added := joinFamilies(out[len(dst):]) // Both calls shorten the slice in place
	added = absorbRemoved(added)
	return out[:len(dst)+len(added)]
}

// combineVersions is appendSiblings without steps 3 and 4.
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
		dst = append(dst, sibling{
			newest:    v,
			oldest:    v.ValueDot,
			writtenAt: v.writtenAt(),
			epoch:     v.Epoch,
			item:      v.Item,
			legacy:    flush.counterOf(v),
			removal:   v.LegacyRemoval,
			restart:   at,
		})
	}
	all := dst[start:]
	if len(all) > 1 {
		slices.SortFunc(all, sibling.compare)
	}
	if len(all) > 0 && len(r.Versions) > 1 { // A single version already has the record's CAS unique
		cas := r.CAS()
		for i := range all {
			all[i].item.CAS = cas
		}
	}
	return dst
}

// addVersion adds a version that sorts after the previous ones. The latest expiration time wins,
// because the client that set it expects the value to last that long.
func (s *sibling) addVersion(v *Version) {
	s.removal = s.removal.mergedWith(v.LegacyRemoval)
	it := v.Item
	it.Won = it.Won || s.item.Won // A client has won the right to recache (memcached's meta protocol)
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

// laterExpiry returns the later of two expiration times. 0 means never.
func laterExpiry(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// Siblings appends all live items, winner first. Each has the CAS unique that covers them all.
// Nodes with the same versions pick the same winner.
func (r *Record) Siblings(dst []unkai.Item, flush Flush) []unkai.Item {
	var buf [4]sibling
	for _, s := range r.appendSiblings(buf[:0], flush) {
		dst = append(dst, s.item)
	}
	return dst
}

// CAS returns the record's CAS unique: that of its only value, a hash of several values, or 0 if
// there is none. It depends on values and not versions, so a touch does not change it. It includes
// flushed values, so it does not depend on whether the node knows of the flush.
func (r *Record) CAS() uint64 {
	var last *Version
	var h uint64
	values := 0
	for i := range r.Versions {
		v := &r.Versions[i]
		isSameValue := last != nil && last.ValueDot == v.ValueDot
		if v.Tombstone || isSameValue {
			continue
		}
		last = v
		h = mixHash(h, uint64(v.ValueDot))
		values++
	}
	switch values {
	case 0:
		return 0
	case 1:
		return last.Item.CAS
	}
	return h | hashBit // The bit distinguishes a hash from a dot
}

// HasMultipleVersions reports whether causal metadata has several versions, which may be siblings.
func HasMultipleVersions(meta []byte) bool { return len(meta) > 0 && meta[0]&metaVersions != 0 }

// NeedsSweep reports whether causal metadata may hold work for the sweeper that the head does not show: expiring
// siblings, tombstones, or entries that cancel the earlier attempts of a retried write (retry.go).
func NeedsSweep(meta []byte) bool {
	hasRetries := len(meta) > 1 && meta[0]&metaExtras != 0 && meta[1]&extraRetries != 0
	return HasMultipleVersions(meta) || hasRetries
}
