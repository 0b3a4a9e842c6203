package limits

import (
	"bytes"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
)

const (
	// maxKeySetBytes limits the memory of all of a node's key sets.
	// It holds about 250,000 keys of 32 bytes, and is divided equally among the caches and the store. A target
	// whose keys do not fit is sampled by scans.
	maxKeySetBytes = 32 << 20
	// keySetOverhead is the approximate memory of an entry, without its key.
	keySetOverhead = 96
)

// keySet holds the keys of a target in memory, so that a sample needs no scan. It is only a hint. It
// deactivates itself when the keys do not fit. The zero value is inactive and ignores changes.
//
// The target's sampler draws the candidates for eviction from this set (sampler.go). The sampler's scan fills the
// set, and the replica's writes keep it current (Limiter.OnWrite).
type keySet struct {
	isActive atomic.Bool // Whether keys is not nil

	mu        sync.Mutex
	keys      map[uint64]keyVersion // By hash
	usedBytes int                   // The memory of keys
	maxBytes  int
}

// activate starts an empty set.
func (k *keySet) activate(maxBytes int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.keys = map[uint64]keyVersion{}
	k.usedBytes, k.maxBytes = 0, maxBytes
	k.isActive.Store(true)
}

// setLimit changes the memory that the keys may take. The next putKey applies it.
func (k *keySet) setLimit(maxBytes int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.maxBytes = maxBytes
}

// putKey adds or updates a key. It copies v.key.
func (k *keySet) putKey(hash uint64, v keyVersion) {
	if !k.isActive.Load() {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if old, ok := k.keys[hash]; ok {
		v.key = old.key
	} else {
		v.key = bytes.Clone(v.key)
		k.usedBytes += len(v.key) + keySetOverhead
	}
	if k.usedBytes > k.maxBytes || k.keys == nil { // Nil if another goroutine has just deactivated the set
		k.keys = nil
		k.isActive.Store(false)
		return
	}
	k.keys[hash] = v
}

// removeKey removes a key, unless it has been written at a later ballot.
func (k *keySet) removeKey(hash uint64, ballot kv.Ballot) {
	if !k.isActive.Load() {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if v, ok := k.keys[hash]; ok && v.ballot <= ballot {
		k.removeLocked(hash, v)
	}
}

func (k *keySet) removeLocked(hash uint64, v keyVersion) {
	delete(k.keys, hash)
	k.usedBytes -= len(v.key) + keySetOverhead
}

// sampleKeys returns up to n random keys. It removes the flushed keys that it finds.
func (k *keySet) sampleKeys(s *search, n int) []candidate {
	k.mu.Lock()
	defer k.mu.Unlock()
	sample := make([]candidate, 0, min(n, len(k.keys)))
	for hash, v := range k.keys { // The iteration starts at a random key.
		if len(sample) == n {
			break
		}
		if s.isFlushed(v.key, v.epoch) {
			k.removeLocked(hash, v)
		} else {
			sample = append(sample, candidate{keyVersion: v, hash: hash})
		}
	}
	return sample
}
