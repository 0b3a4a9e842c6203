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

	"unkai/internal/core/kv"
)

// KeyTracker estimates the request rates of the hottest keys. It samples operations at a rate that
// falls as the load rises. It counts keys with the Space-Saving algorithm, in which a new key takes
// over the smallest counter. The zero value is ready to use, and it is safe for concurrent use.
type KeyTracker struct {
	sampleMask atomic.Uint32 // One in sampleMask+1 operations is sampled; that is a power of two

	mu                sync.Mutex // Guards the fields below
	current, previous sketch
	nextHalving       int // Value of current.samples at which the sampling rate halves
}

// sketch holds the counters of one window.
type sketch struct {
	start      time.Time
	samples    int
	operations uint64    // Estimated: each sample stands for sampleMask+1 of them
	counters   []counter // At most maxCounters
}

// counter counts one key since that key took it over.
type counter struct {
	hash       uint64
	key        []byte
	samples    int
	operations uint64
	conflicts  uint64
	upperBound uint64 // Includes the counts of the keys that had this counter before
}

const (
	// maxCounters limits memory and defines a hot key: one with more than 1/maxCounters of the
	// operations. Space-Saving always finds such a key.
	maxCounters = 128
	// window is how often the sketches rotate. A sample is retained for one to two windows.
	window = 10 * time.Second
	// targetSamples per window give a key at the threshold about 16 samples, which is accurate enough. Each sample
	// takes the lock.
	targetSamples = 16 * maxCounters
	// minKeySamples is the number of samples below which a key is not reported. The rate of such a key would
	// be mostly noise.
	minKeySamples = 8
	// MaxHotKeys limits the result of Hottest.
	// Every node sends its list for a report on the cluster. The keys with lower rates are omitted.
	MaxHotKeys = 32
)

var seed = maphash.MakeSeed()

// RecordOps samples completed operations, which have the results at the same indexes.
func (k *KeyTracker) RecordOps(ops []kv.Op, results []kv.Result) {
	mask := k.sampleMask.Load()
	for i := int(rand.Uint32() & mask); i < len(ops); i += int(mask) + 1 {
		k.recordSample(ops[i].Key, uint64(mask)+1, countConflicts(&ops[i], &results[i]))
	}
}

// countConflicts returns the number of conditional writes in op that have failed because the key had changed.
func countConflicts(op *kv.Op, res *kv.Result) uint64 {
	switch {
	case op.Kind == kv.Program && res.Status == kv.OK:
		return res.Number // For a program, this counts the Redis transactions that WATCH has aborted
	case op.Kind != kv.Get && res.Status == kv.Exists:
		return 1
	}
	return 0
}

// RecordRead samples a read that reached this node's replica without a coordinator.
func (k *KeyTracker) RecordRead(key []byte) {
	if mask := k.sampleMask.Load(); rand.Uint32()&mask == 0 {
		k.recordSample(key, uint64(mask)+1, 0 /* conflicts */)
	}
}

// recordSample counts one sample, which stands for weight operations.
func (k *KeyTracker) recordSample(key []byte, weight, conflicts uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.rotateWindow(time.Now())
	k.current.addSample(maphash.Bytes(seed, key), key, weight, weight*conflicts)
	if k.current.samples >= k.nextHalving {
		k.nextHalving += targetSamples
		k.sampleMask.Store(2*k.sampleMask.Load() + 1)
	}
}

// rotateWindow starts a new window if the current one has ended, and sets the sampling rate from
// its load.
func (k *KeyTracker) rotateWindow(now time.Time) {
	age := now.Sub(k.current.start)
	if age < window {
		return
	}
	// Choose the highest sampling rate at which the same load yields at most targetSamples. After a whole window
	// without a sample, the old load is irrelevant, and every operation is sampled.
	k.sampleMask.Store(0)
	for k.current.operations/uint64(k.sampleMask.Load()+1) > targetSamples && age < 2*window {
		k.sampleMask.Store(2*k.sampleMask.Load() + 1)
	}
	k.current, k.previous = k.previous, k.current
	if age >= 2*window {
		k.previous.reset(now)
	}
	k.current.reset(now)
	k.nextHalving = targetSamples
}

func (s *sketch) reset(now time.Time) {
	*s = sketch{start: now, counters: s.counters[:0]}
}

// addSample counts operations on key with the Space-Saving algorithm. If all counters are in use, a
// new key takes the one with the lowest upper bound, and inherits that bound.
func (s *sketch) addSample(hash uint64, key []byte, operations, conflicts uint64) {
	s.samples++
	s.operations += operations
	victim := 0
	for i := range s.counters {
		c := &s.counters[i]
		if c.hash == hash && bytes.Equal(c.key, key) {
			c.samples++
			c.operations += operations
			c.conflicts += conflicts
			c.upperBound += operations
			return
		}
		if c.upperBound < s.counters[victim].upperBound {
			victim = i
		}
	}
	if len(s.counters) < maxCounters {
		victim = len(s.counters)
		s.counters = slices.Grow(s.counters, 1)[:victim+1]
		s.counters[victim].upperBound = 0
	}
	c := &s.counters[victim]
	c.hash = hash
	c.key = append(c.key[:0], key...)
	c.samples = 1
	c.operations = operations
	c.conflicts = conflicts
	c.upperBound += operations
}

// HotKey is a key with its operations and conflicts per second.
type HotKey struct {
	Key          []byte  `json:"key"`
	Rate         float64 `json:"rate"`
	ConflictRate float64 `json:"conflicts,omitempty"`
}

// Hottest returns the recent hot keys, hottest first.
func (k *KeyTracker) Hottest() []HotKey {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	k.rotateWindow(now)
	seconds := max(1, now.Sub(k.previous.start).Seconds())
	all, operations := map[string]counter{}, k.current.operations+k.previous.operations
	for _, s := range []*sketch{&k.current, &k.previous} {
		for _, c := range s.counters {
			sum := all[string(c.key)]
			sum.samples += c.samples
			sum.operations += c.operations
			sum.conflicts += c.conflicts
			all[string(c.key)] = sum
		}
	}
	out := []HotKey{}
	for key, c := range all {
		if c.samples >= minKeySamples && c.operations*maxCounters >= operations {
			out = append(out, HotKey{[]byte(key), float64(c.operations) / seconds, float64(c.conflicts) / seconds})
		}
	}
	return TopKeys(out, MaxHotKeys)
}

// TotalRate estimates the recent operations per second on all keys.
func (k *KeyTracker) TotalRate() float64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	k.rotateWindow(now)
	return float64(k.current.operations+k.previous.operations) / max(1, now.Sub(k.previous.start).Seconds())
}

// TopKeys sorts all by descending rate and returns at most limit keys.
func TopKeys(all []HotKey, limit int) []HotKey {
	slices.SortFunc(all, func(a, b HotKey) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), bytes.Compare(a.Key, b.Key))
	})
	return all[:min(len(all), limit)]
}
