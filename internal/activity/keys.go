// Package activity remembers what clients do at a node.
package activity

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
)

// KeyTracker estimates how often the hottest keys are asked for. It looks at a sample of the operations,
// the smaller the more there are, and counts keys by Space-Saving: the one that is counted least
// gives its counter to a new one. The zero value is ready, and safe for concurrent use.
type KeyTracker struct {
	skip atomic.Uint32 // one operation in skip+1 is counted, a power of two

	mu          sync.Mutex
	now, before sketch
	next        int // how many samples of now are enough for twice the skip
}

// sketch is what was counted from a moment on.
type sketch struct {
	began      time.Time
	samples    int
	operations uint64
	counters   []counter
}

// counter is that of one key.
type counter struct {
	hash       uint64
	key        []byte
	samples    int
	operations uint64
	most       uint64 // with those that the counter had before it was given to this key
}

const (
	// maxCounters bounds the memory, and says what is hot: a key with a greater part of the
	// operations than 1/maxCounters, which is always found.
	maxCounters = 128
	// window is for how long is counted at least before it is forgotten, and twice that at most.
	window = 10 * time.Second
	// enough samples in a window are as exact as people need.
	enough = 2048
	// few samples of a key say nothing.
	few = 8
	// maxHot is how many keys a node tells.
	maxHot = 32
)

var seed = maphash.MakeSeed()

// RecordOps counts operations that were run.
func (k *KeyTracker) RecordOps(ops []unkai.Op) {
	skip := k.skip.Load()
	for i := int(rand.Uint32() & skip); i < len(ops); i += int(skip) + 1 {
		k.count(ops[i].Key, uint64(skip)+1)
	}
}

// RecordRead counts a read at this node's replica that no coordinator of a node has run.
func (k *KeyTracker) RecordRead(key []byte) {
	if skip := k.skip.Load(); rand.Uint32()&skip == 0 {
		k.count(key, uint64(skip)+1)
	}
}

// count counts a key that stands for so many operations.
func (k *KeyTracker) count(key []byte, operations uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.turn(time.Now())
	k.now.count(maphash.Bytes(seed, key), key, operations)
	if k.now.samples >= k.next {
		k.next += enough
		k.skip.Store(2*k.skip.Load() + 1)
	}
}

// turn begins a new window when it is time.
func (k *KeyTracker) turn(now time.Time) {
	age := now.Sub(k.now.began)
	if age < window {
		return
	}
	k.skip.Store(0)
	for k.now.operations/uint64(k.skip.Load()+1) > enough && age < 2*window {
		k.skip.Store(2*k.skip.Load() + 1)
	}
	k.now, k.before = k.before, k.now
	if age >= 2*window {
		k.before.begin(now)
	}
	k.now.begin(now)
	k.next = enough
}

func (s *sketch) begin(now time.Time) {
	s.began, s.samples, s.operations, s.counters = now, 0, 0, s.counters[:0]
}

func (s *sketch) count(hash uint64, key []byte, operations uint64) {
	s.samples++
	s.operations += operations
	least := 0
	for i := range s.counters {
		c := &s.counters[i]
		if c.hash == hash && bytes.Equal(c.key, key) {
			c.samples++
			c.operations += operations
			c.most += operations
			return
		}
		if c.most < s.counters[least].most {
			least = i
		}
	}
	if len(s.counters) < maxCounters {
		least = len(s.counters)
		s.counters = slices.Grow(s.counters, 1)[:least+1]
		s.counters[least].most = 0
	}
	c := &s.counters[least]
	c.hash, c.key, c.samples, c.operations, c.most = hash, append(c.key[:0], key...), 1, operations, c.most+operations
}

// HotKey is a key and how often it is asked for in a second.
type HotKey struct {
	Key  []byte  `json:"key"`
	Rate float64 `json:"rate"`
}

// Hottest are the hot keys of late, the hottest first.
func (k *KeyTracker) Hottest() []HotKey {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	k.turn(now)
	seconds := max(1, now.Sub(k.before.began).Seconds())
	all, operations := map[string]counter{}, k.now.operations+k.before.operations
	for _, s := range []*sketch{&k.now, &k.before} {
		for _, c := range s.counters {
			sum := all[string(c.key)]
			sum.samples += c.samples
			sum.operations += c.operations
			all[string(c.key)] = sum
		}
	}
	out := []HotKey{}
	for key, c := range all {
		if c.samples >= few && c.operations*maxCounters >= operations {
			out = append(out, HotKey{[]byte(key), float64(c.operations) / seconds})
		}
	}
	return TopKeys(out, maxHot)
}

// TopKeys has the hottest keys first, and no more than that.
func TopKeys(all []HotKey, most int) []HotKey {
	slices.SortFunc(all, func(a, b HotKey) int { return cmp.Or(cmp.Compare(b.Rate, a.Rate), bytes.Compare(a.Key, b.Key)) })
	return all[:min(len(all), most)]
}
