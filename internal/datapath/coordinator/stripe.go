package coordinator

import (
	"bytes"
	"sync"
	"sync/atomic"

	"unkai/internal/core/round"
)

// stripe holds the drivers of the keys that hash to it. It fills one cache line.
//
// The stripes form a hash table of the keys that have a running or queued round. The stripe's lock also guards the
// queues of its drivers.
type stripe struct {
	sync.Mutex
	numDrivers atomic.Int32 // Length of the drivers list; readable without the lock
	drivers    *driver
	// memory covers the finished rounds of every key that has no driver.
	// It keeps a new round from reusing a ballot, and shows whether that round may skip Paxos phase 1.
	memory round.Memory
	// laggingKey is the hash of a key whose value a replica lacks. Its next round sends the value.
	laggingKey atomic.Uint64
	_          [16]byte
}

func (c *Coordinator) stripeFor(hash uint64) *stripe { return &c.stripes[hash%uint64(len(c.stripes))] }

// hasDriver reports whether the key of t has a driver.
func (s *stripe) hasDriver(t *task) bool {
	if s.numDrivers.Load() == 0 {
		return false
	}
	s.Lock()
	defer s.Unlock()
	return s.findDriver(t) != nil
}

// The caller of the next three methods holds the lock.

func (s *stripe) findDriver(t *task) *driver {
	for d := s.drivers; d != nil; d = d.next {
		if d.hash == t.hash && bytes.Equal(d.key, t.op.Key) {
			return d
		}
	}
	return nil
}

func (s *stripe) addDriver(d *driver) {
	d.next = s.drivers
	s.drivers = d
	s.numDrivers.Add(1)
}

func (s *stripe) removeDriver(d *driver) {
	s.memory.Merge(d.memory)
	link := &s.drivers
	for *link != d {
		link = &(*link).next
	}
	*link = d.next
	d.next = nil
	s.numDrivers.Add(-1)
}

// takeLaggingKey reports whether a replica has lacked the value of a key since the last call.
func (s *stripe) takeLaggingKey(hash uint64) bool {
	return s.laggingKey.Load() == hash && s.laggingKey.CompareAndSwap(hash, 0)
}

// observePurge records that the local replica agrees to the purge of a key. A running round must then not conclude
// from a missing record that the key never had a value.
func (c *Coordinator) observePurge(hash uint64) {
	s := c.stripeFor(hash)
	s.Lock()
	defer s.Unlock()
	for d := s.drivers; d != nil; d = d.next {
		if d.hash == hash {
			d.mayBePurged.Store(true)
		}
	}
}
