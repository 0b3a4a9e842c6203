package offline

import (
	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/register"
	"unkai/internal/store"
)

// keyCopy is one store's state of a key.
type keyCopy struct {
	record    store.Record // Zero if the store has no readable record
	causal    causal.Record
	minBallot unkai.Ballot
	watermark unkai.Watermark

	isUnreadable bool
	isOutdated   bool // See roleOutdated
	isIntact     bool // The store is an undamaged replica, so a missing record was purged or never arrived
}

func (c *keyCopy) isNewerThan(other *keyCopy) bool {
	return other == nil || register.State{Accepted: c.record.Ballot, Epoch: c.record.Epoch}.IsNewerThan(other.record.Epoch, other.record.Ballot)
}

func (c *keyCopy) hasStrongRecord() bool {
	return c.record.Ballot != 0 && len(c.record.CausalMeta) == 0
}

// doubt is the evidence that a key's tombstone was purged after its newest record was written.
type doubt uint8

const (
	noDoubt doubt = iota
	maybeDeleted
	probablyDeleted
)

// mergeRules decides the keys of one bucket.
type mergeRules struct {
	quorum int // So many intact replicas together have every acknowledged write of a strong key
	flush  causal.Flush
}

// mergeStrong returns the newest item of a strong key, if it has one.
//
// A replica without a record has either missed the write or purged a later tombstone. A purge would
// have raised its minimum ballot above the write. It also needs the confirmation of every replica, so
// a current replica that still has the item is evidence against it.
func (r mergeRules) mergeStrong(copies []keyCopy) ([]unkai.Item, doubt) {
	hasQuorum := countCopies(copies, func(c *keyCopy) bool { return c.isIntact }) >= r.quorum
	var newest *keyCopy
	for i := range copies {
		if c := &copies[i]; c.hasStrongRecord() && (!c.isOutdated || !hasQuorum) && c.isNewerThan(newest) {
			newest = c
		}
	}
	if newest == nil || newest.record.Tombstone || newest.record.Epoch < r.flush.Epoch {
		return nil, noDoubt
	}
	purgers := countCopies(copies, func(c *keyCopy) bool {
		return c.isIntact && !c.hasStrongRecord() && c.minBallot >= newest.record.Ballot
	})
	holders := countCopies(copies, func(c *keyCopy) bool { return !c.isOutdated && (c.hasStrongRecord() || c.isUnreadable) })
	items := []unkai.Item{newest.record.Item}
	switch {
	case purgers == 0:
		return items, noDoubt
	case purgers >= r.quorum:
		return nil, noDoubt
	case holders == 0:
		return items, probablyDeleted
	}
	return items, maybeDeleted
}

// mergeEventual returns the siblings of an always-writable key, winner first. A replica has merged
// every write below its watermark. Stores that are behind it therefore add only later writes.
func (r mergeRules) mergeEventual(copies []keyCopy) ([]unkai.Item, doubt) {
	var watermark unkai.Watermark
	for i := range copies {
		if copies[i].isIntact {
			watermark = watermark.Max(copies[i].watermark)
		}
	}
	var current, behind causal.Record
	for i := range copies {
		if c := &copies[i]; !c.isOutdated && c.watermark.Max(watermark) == c.watermark {
			current = causal.Merge(current, c.causal)
		} else {
			behind = causal.Merge(behind, c.causal)
		}
	}
	merged := causal.Merge(current.WithWatermark(watermark), behind)
	return merged.Siblings(nil, r.flush), noDoubt
}

// looksEventual infers a key's consistency mode from its newest record.
func looksEventual(copies []keyCopy) bool {
	var newest *keyCopy
	for i := range copies {
		if c := &copies[i]; c.record.Ballot != 0 && c.isNewerThan(newest) {
			newest = c
		}
	}
	return newest != nil && !newest.hasStrongRecord()
}

func hasOnlyUnreadable(copies []keyCopy) bool {
	return countCopies(copies, func(c *keyCopy) bool { return c.isUnreadable }) > 0 &&
		countCopies(copies, func(c *keyCopy) bool { return c.record.Ballot != 0 }) == 0
}

func countCopies(copies []keyCopy, match func(*keyCopy) bool) (n int) {
	for i := range copies {
		if match(&copies[i]) {
			n++
		}
	}
	return n
}
