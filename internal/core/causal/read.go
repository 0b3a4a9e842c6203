package causal

import (
	"cmp"
	"slices"

	"unkai"
)

// sibling is what stands beside others: a value in all its versions, or a counter
// with all the values that add up to it.
type sibling struct {
	newest  *Version // by Value, then Dot
	oldest  Dot      // Value of the first: another one if several values add up
	written uint64   // the latest Version.writtenAt
	epoch   unkai.Epoch
	item    unkai.Item
	counter *Counter // all entries; nil if it is no counter
}

// of reports whether v belongs to the sibling.
func (s *sibling) of(v *Version) bool {
	return s.newest.ValueDot == v.ValueDot ||
		s.counter != nil && v.Counter != nil && s.counter.Origin == v.Counter.Origin
}

// compare is the order in which siblings are answered, the newest first. The epoch
// counts more, so that the winner stays the same when others are flushed.
func (s sibling) compare(o sibling) int {
	return cmp.Or(cmp.Compare(o.epoch, s.epoch), cmp.Compare(o.written, s.written), cmp.Compare(o.newest.ValueDot, s.newest.ValueDot))
}

// siblings appends what there is to read, the winner first. What is of an epoch
// before flushed is gone.
func (r *Record) siblings(dst []sibling, flushed unkai.Epoch) []sibling {
	start := len(dst)
next:
	for i := range r.Versions {
		v := &r.Versions[i]
		if v.Tombstone || v.Epoch < flushed {
			continue
		}
		for j := range dst[start:] {
			if s := &dst[start+j]; s.of(v) {
				s.join(v)
				continue next
			}
		}
		dst = append(dst, sibling{newest: v, oldest: v.ValueDot, written: v.writtenAt(), epoch: v.Epoch, item: v.Item, counter: v.Counter})
	}
	all := dst[start:]
	if len(all) > 1 {
		slices.SortFunc(all, sibling.compare)
	}
	if len(all) > 1 || len(all) == 1 && len(r.Versions) > 1 {
		u := r.CAS()
		for i := range all {
			all[i].item.CAS = u
		}
	}
	return dst
}

// join adds a version, newer than those before. The latest expiry counts: whoever
// set it was told that the value stays until then.
func (s *sibling) join(v *Version) {
	it := v.Item
	it.Won = it.Won || s.item.Won
	if it.Expiry != 0 && (s.item.Expiry == 0 || s.item.Expiry > it.Expiry) {
		it.Expiry = s.item.Expiry
	}
	if s.counter != nil {
		s.counter = s.counter.join(v.Counter)
		if s.oldest != v.ValueDot {
			it.Value = written(s.counter.total(), it.Value)
		}
	}
	s.newest, s.written, s.epoch, s.item = v, max(s.written, v.writtenAt()), max(s.epoch, v.Epoch), it
}

// Winner is the item that get answers, the same at every node that holds the same
// versions; the zero Item if there is none. Its cas unique stands for all siblings.
func (r *Record) Winner(flushed unkai.Epoch) unkai.Item {
	if len(r.Versions) == 1 {
		if v := &r.Versions[0]; !v.Tombstone && v.Epoch >= flushed {
			return v.Item
		}
		return unkai.Item{}
	}
	var few [4]sibling
	if all := r.siblings(few[:0], flushed); len(all) > 0 {
		return all[0].item
	}
	return unkai.Item{}
}

// Siblings appends all items that stand beside each other, the winner first, each
// with the unique that stands for all.
func (r *Record) Siblings(dst []unkai.Item, flushed unkai.Epoch) []unkai.Item {
	var few [4]sibling
	for _, s := range r.siblings(few[:0], flushed) {
		dst = append(dst, s.item)
	}
	return dst
}

// CAS is the cas unique of what there is to read: the value's own, or a sum of
// several values. It stands for values, so that a touch leaves it alone; also for
// flushed ones, so that it doesn't depend on who has heard of that. 0: nothing.
func (r *Record) CAS() uint64 {
	var last *Version
	var h uint64
	values := 0
	for i := range r.Versions {
		v := &r.Versions[i]
		if v.Tombstone || last != nil && last.ValueDot == v.ValueDot {
			continue
		}
		last, h, values = v, mix(h, uint64(v.ValueDot)), values+1
	}
	switch values {
	case 0:
		return 0
	case 1:
		return last.Item.CAS
	}
	return h | hashed
}

// HasMultipleVersions reports whether a tail has more than one version: then there may be siblings.
func HasMultipleVersions(tail []byte) bool { return len(tail) > 0 && tail[0]&tailVersions != 0 }

// NeedsSweep reports whether a tail may hold more than its head shows to a sweep: siblings that
// expire, tombstones, or retries.
func NeedsSweep(tail []byte) bool {
	return HasMultipleVersions(tail) || len(tail) > 1 && tail[0]&tailExtras != 0 && tail[1]&extraRetries != 0
}
