package memory

import (
	"math/bits"
	"sync"

	"unkai/internal/store"
)

// This file is the engine's memory allocator.
//
// A loc has two parts. The upper bits are the shard's page number, and the lower bits are the offset in units of
// slotAlign. Page 0 is unused, so no slot has loc 0.
const (
	slotAlign  = 8
	offsetBits = 13 // log2(pageSize/slotAlign)

	minSlot     = 48                           // the smallest size class
	maxSlot     = pageSize / 4                 // a longer record is fragmented
	bitmapWords = (pageSize/minSlot + 63) / 64 // enough for a page of the smallest slots
)

// classSizes lists the slot sizes. Up to 4 KiB they grow by at most a sixth. Larger ones divide a
// page evenly. The last is a whole page, for fragments of long values.
var classSizes = func() (s []uint32) {
	for n := uint32(minSlot); n <= 4096; n += max(slotAlign, uint32(1)<<bits.Len32(n)>>4) {
		s = append(s, n)
	}
	for k := uint32(15); k >= 4; k-- {
		s = append(s, pageSize/k&^(slotAlign-1))
	}
	return append(s, pageSize)
}()

// numClasses is the length of classSizes.
const numClasses = 64

// classBySize maps a length in units of slotAlign, up to maxSlot, to its size class.
var classBySize = func() (c [maxSlot/slotAlign + 1]uint8) {
	class := uint8(0)
	for i := range c {
		for classSizes[class] < uint32(i*slotAlign) {
			class++
		}
		c[i] = class
	}
	return c
}()

func classOf(size int) uint8 {
	if size > maxSlot {
		return uint8(len(classSizes) - 1)
	}
	return classBySize[(size+slotAlign-1)/slotAlign]
}

// slab is a page that is divided into slots of one size class.
type slab struct {
	next, prev uint32 // list of the class's slabs that have a free slot; 0 ends it
	used       uint16
	class      uint8
	free       [bitmapWords]uint64 // one bit per slot
}

// shard is a slab allocator. Its lock also guards the partitions that are stored in it.
type shard struct {
	mu   sync.Mutex
	pool *pagePool
	memoryView
	slabs       []slab             // indexed by shard page number, like pages
	freePageIDs []uint32           // shard page numbers that can be reused
	openSlabs   [numClasses]uint32 // per class, the first slab with a free slot

	leaves       []termLeaf // secondary index entries
	termVersion  uint32     // incremented for each term entry written
	termsCorrupt bool       // a leaf failed its checksum

	counts              store.Counts // the sum over the shard's partitions
	writes, corruptions int64

	_ [64]byte // prevents false sharing
}

// memoryView translates locs to memory. A copy made under the lock can be used without the lock,
// for slots that existed then and are pinned.
type memoryView struct {
	segments [][]byte
	pages    []uint32 // maps shard page numbers to pool page numbers
}

func (s *shard) init(p *pagePool) {
	s.pool = p
	s.pages = make([]uint32, 1)
	s.slabs = make([]slab, 1)
}

// memoryAt returns the memory from a slot to the end of its page, or nil if loc is invalid.
func (v *memoryView) memoryAt(loc uint32) []byte {
	i := int(loc >> offsetBits)
	if i == 0 || i >= len(v.pages) {
		return nil
	}
	return pageOf(v.segments, v.pages[i])[loc%(1<<offsetBits)*slotAlign:]
}

// sizeOf returns the size of a slot.
func (s *shard) sizeOf(loc uint32) int { return int(classSizes[s.slabs[loc>>offsetBits].class]) }

// allocSlot allocates a slot in size's class. If that fails and allowLarger is set, it tries larger classes. prio
// determines how much of the memory limit a new page may use.
func (s *shard) allocSlot(size int, prio allocPriority, allowLarger bool) (loc uint32, ok bool) {
	// priorityRewrite may exceed the memory limit, because the write frees a record that is no shorter. That is a last
	// resort, so first try priorityRepair, which stays within the limit. Without allowLarger, as for a leaf of index
	// entries, that is the only attempt.
	if prio == priorityRewrite {
		loc, ok = s.allocSlot(size, priorityRepair, allowLarger)
		if ok || !allowLarger {
			return loc, ok
		}
	}
	class := classOf(size)
	if s.openSlabs[class] != 0 || s.addSlab(class, prio) {
		return s.takeSlot(class), true
	}
	if !allowLarger || size > maxSlot {
		return 0, false
	}
	for c := int(class) + 1; c < len(classSizes)-1; c++ {
		if prio == priorityGrow && int(classSizes[c]) > 2*size { // An ordinary write may waste at most half a slot
			break
		}
		if s.openSlabs[c] != 0 {
			return s.takeSlot(uint8(c)), true
		}
	}
	return 0, false
}

// addSlab takes a page from the pool for a size class. It returns false if memory or locs have run
// out.
func (s *shard) addSlab(class uint8, prio allocPriority) bool {
	if len(s.freePageIDs) == 0 && len(s.pages) == 1<<(32-offsetBits) {
		return false
	}
	page, segments, ok := s.pool.allocPage(prio)
	if !ok {
		return false
	}
	s.segments = segments
	var i uint32
	if n := len(s.freePageIDs); n > 0 {
		i, s.freePageIDs = s.freePageIDs[n-1], s.freePageIDs[:n-1]
		s.pages[i] = page
	} else {
		i = uint32(len(s.pages))
		s.pages = append(s.pages, page)
		s.slabs = append(s.slabs, slab{})
	}
	c := &s.slabs[i]
	*c = slab{class: class}
	for n := pageSize / classSizes[class]; n > 0; n-- {
		c.free[(n-1)/64] |= 1 << ((n - 1) % 64)
	}
	s.linkSlab(i)
	return true
}

// takeSlot allocates a slot in a class that has an open slab.
func (s *shard) takeSlot(class uint8) uint32 {
	i := s.openSlabs[class]
	c := &s.slabs[i]
	size := classSizes[class]
	for w := range c.free {
		if c.free[w] == 0 {
			continue
		}
		bit := uint32(bits.TrailingZeros64(c.free[w]))
		c.free[w] &^= 1 << bit
		c.used++
		if uint32(c.used) == pageSize/size {
			s.unlinkSlab(i)
		}
		return i<<offsetBits | (uint32(w)*64+bit)*size/slotAlign
	}
	panic("memory: an open slab has no free slot")
}

// freeSlot frees a slot, and returns its page to the pool if the page is now empty.
func (s *shard) freeSlot(loc uint32) {
	i := loc >> offsetBits
	c := &s.slabs[i]
	size := classSizes[c.class]
	slot := loc % (1 << offsetBits) * slotAlign / size
	if c.free[slot/64]&(1<<(slot%64)) != 0 {
		panic("memory: a slot was freed twice")
	}
	c.free[slot/64] |= 1 << (slot % 64)
	if uint32(c.used) == pageSize/size {
		s.linkSlab(i)
	}
	c.used--
	if c.used == 0 {
		s.unlinkSlab(i)
		s.pool.freePage(s.pages[i])
		s.freePageIDs = append(s.freePageIDs, i)
	}
}

func (s *shard) linkSlab(i uint32) {
	c := &s.slabs[i]
	c.prev, c.next = 0, s.openSlabs[c.class]
	if c.next != 0 {
		s.slabs[c.next].prev = i
	}
	s.openSlabs[c.class] = i
}

func (s *shard) unlinkSlab(i uint32) {
	c := &s.slabs[i]
	if c.next != 0 {
		s.slabs[c.next].prev = c.prev
	}
	if c.prev != 0 {
		s.slabs[c.prev].next = c.next
	} else {
		s.openSlabs[c.class] = c.next
	}
	c.prev, c.next = 0, 0
}
