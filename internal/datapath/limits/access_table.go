package limits

import (
	"math"
	"sync/atomic"
	"time"
)

// access describes how a key has been used.
type access struct {
	idle  uint32 // Ticks since the last read or write
	reads uint8  // Since the key was created, up to maxReads
}

const (
	// tick is the resolution of access times. They wrap after 198 days, which only makes an unused
	// key look young again.
	tick = 4 * time.Millisecond
	// maxReads is the largest count that fits into the 4 bits of an accessEntry.
	maxReads = 15
)

// unknownAccess is the access of a key that no table has. Such a key counts as the oldest.
var unknownAccess = access{idle: math.MaxUint32}

// merge adds what another replica has seen.
func (a access) merge(o access) access {
	return access{idle: min(a.idle, o.idle), reads: min(a.reads+min(o.reads, maxReads), maxReads)}
}

// age returns the idle time in ticks. It is at least 1, so that the reads always affect discountedAge.
func (a access) age() float64 { return float64(a.idle) + 1 }

// discountedAge makes a key age more slowly the more often it has been read.
func (a access) discountedAge() float64 { return a.age() / float64(1+a.reads) }

// accessEntry packs a time in ticks (32 bits), the number of reads (4) and the low bits of the key's
// hash (28). Zero is a free entry.
type accessEntry uint64

const tagBits = 28

// tagOf returns the fingerprint of a key, which stands for the key in the table and in AccessMethod.
func tagOf(hash uint64) uint32 { return uint32(hash) & (1<<tagBits - 1) }

func newAccessEntry(tag, now uint32, reads uint8) accessEntry {
	return accessEntry(now)<<32 | accessEntry(min(reads, maxReads))<<tagBits | accessEntry(tag)
}

func (e accessEntry) tag() uint32 { return tagOf(uint64(e)) }

// accessAt decodes e. now is the current time in ticks.
func (e accessEntry) accessAt(now uint32) access {
	if e == 0 {
		return unknownAccess
	}
	idle := now - uint32(e>>32)
	// Another goroutine may have stored a time slightly after now. The subtraction has then wrapped around.
	if -idle < uint32(time.Minute/tick) {
		idle = 0
	}
	return access{idle: idle, reads: uint8(e>>tagBits) & maxReads}
}

// accessSet fills one cache line.
type accessSet [setEntries]atomic.Uint64

const (
	// A set of eight entries has the size of one cache line.
	setEntries = 8
	minSets    = 1 << 10 // 64 KiB
	maxSets    = 1 << 19 // 32 MiB
)

// findEntry returns the slot that has tag and its entry, or nil and 0.
func (s *accessSet) findEntry(tag uint32) (*atomic.Uint64, accessEntry) {
	for i := range s {
		if e := accessEntry(s[i].Load()); e != 0 && e.tag() == tag {
			return &s[i], e
		}
	}
	return nil, 0
}

// findColdest returns a free slot, or else the one whose key would be evicted first.
func (s *accessSet) findColdest(now uint32) (slot *atomic.Uint64) {
	oldest := 0.0
	for i := range s {
		e := accessEntry(s[i].Load())
		if e == 0 {
			return &s[i]
		}
		if age := e.accessAt(now).discountedAge(); age > oldest {
			slot, oldest = &s[i], age
		}
	}
	return slot
}

// accessTable records the accesses to cache keys on this replica. It is a set-associative table that
// drops its coldest entries when it is full. It takes no lock, so concurrent updates may be lost.
//
// Eviction ranks keys by their last use and their number of reads (sampler.go). The table stores only a part of each
// key's hash, which is its fingerprint (tagOf). A collision or a lost update can only change which key is evicted.
type accessTable struct {
	sets      atomic.Pointer[[]accessSet] // The length is a power of two
	displaced atomic.Int64                // Entries dropped since the table last grew
	started   time.Time
}

func newAccessTable() *accessTable {
	t := &accessTable{started: time.Now()}
	t.sets.Store(new(make([]accessSet, minSets)))
	return t
}

// now returns the time in ticks. It starts at 1, so that no new entry is zero.
func (t *accessTable) now() uint32 { return 1 + uint32(time.Since(t.started)/tick) }

func (t *accessTable) setFor(tag uint32) *accessSet {
	sets := *t.sets.Load()
	return &sets[int(tag)&(len(sets)-1)]
}

// recordAccess marks a key as used now, and adds reads to its count.
func (t *accessTable) recordAccess(tag uint32, reads uint8) {
	set, now := t.setFor(tag), t.now()
	slot, old := set.findEntry(tag)
	if slot == nil {
		slot = set.findColdest(now)
		if slot.Load() != 0 {
			t.displaced.Add(1)
		}
	}
	next := newAccessEntry(tag, now, old.accessAt(now).reads+reads)
	if next != old { // A hot key rarely dirties its cache line.
		slot.Store(uint64(next))
	}
}

func (t *accessTable) removeKey(tag uint32) {
	if slot, _ := t.setFor(tag).findEntry(tag); slot != nil {
		slot.Store(0)
	}
}

func (t *accessTable) lookUp(tag, now uint32) access {
	_, e := t.setFor(tag).findEntry(tag)
	return e.accessAt(now)
}

// growIfCrowded doubles the table if it has dropped many entries, unless it already has two entries
// for each item in the store. Only one goroutine may call it.
func (t *accessTable) growIfCrowded(items int64) {
	old := *t.sets.Load()
	entries := int64(len(old) * setEntries)
	isCrowded := t.displaced.Load() >= entries/128
	if !isCrowded || len(old) == maxSets || entries >= 2*items {
		return
	}
	sets, now := make([]accessSet, 2*len(old)), t.now()
	for i := range old {
		for j := range old[i] {
			if e := accessEntry(old[i][j].Load()); e != 0 {
				set := &sets[int(e.tag())&(len(sets)-1)]
				set.findColdest(now).Store(uint64(e))
			}
		}
	}
	t.sets.Store(&sets)
	t.displaced.Store(0)
}
