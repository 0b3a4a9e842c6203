package memory

import (
	"math"
	"slices"
)

// The shard's lock must be held for every function in this file.

// pinSet protects a partition's records and tables for readers that do not hold the lock. While a
// pin exists, no record is overwritten in place. A table still changes in place unless a snapshot shares it.
// A released slot is freed only after all pins that predate its release are gone.
type pinSet struct {
	nextID   uint64
	active   []uint64       // IDs of the current pins
	deferred []deferredFree // ordered by nextPinID
}

// deferredFree is a released slot that a pin still protects.
type deferredFree struct {
	loc       uint32
	nextPinID uint64 // the pins below this ID may read the slot
}

func (p *partition) isPinned() bool { return p.pins != nil && len(p.pins.active) > 0 }

// addPin protects all slots of the partition until removePin, and returns the pin's ID.
func (p *partition) addPin() uint64 {
	if p.pins == nil {
		p.pins = &pinSet{}
	}
	n := p.pins.nextID
	p.pins.nextID++
	p.pins.active = append(p.pins.active, n)
	return n
}

// removePin removes a pin and frees the slots that no remaining pin protects.
func (s *shard) removePin(p *partition, pin uint64) {
	ps := p.pins
	i := slices.Index(ps.active, pin)
	ps.active = slices.Delete(ps.active, i, i+1)
	oldest := uint64(math.MaxUint64)
	for _, a := range ps.active {
		oldest = min(oldest, a)
	}
	n := 0
	for n < len(ps.deferred) && ps.deferred[n].nextPinID <= oldest {
		s.freeSlot(ps.deferred[n].loc)
		n++
	}
	ps.deferred = slices.Delete(ps.deferred, 0, n)
	if len(ps.active) > 0 {
		return
	}
	if cap(ps.deferred) > 64 {
		ps.deferred = nil
	}
	for i := range p.dir {
		p.dir[i].shared = false
	}
}

// releaseSlot frees a slot now, or once the current pins are gone.
func (s *shard) releaseSlot(p *partition, loc uint32) {
	if p.isPinned() {
		p.pins.deferred = append(p.pins.deferred, deferredFree{loc, p.pins.nextID})
		return
	}
	s.freeSlot(loc)
}
