package eventual

import (
	"maps"
	"sync"
	"time"
)

// A replica rejects a hint if the merged record would exceed the limits on siblings (replica.ErrTooManySiblings).
// The node keeps such a hint, and this file delays its next delivery.

const (
	// rejectedHintDelay is how long a hint waits after a replica has found it too large to merge. Such
	// hints can have large values, and only a client can resolve the conflict.
	rejectedHintDelay = 10 * time.Second
	// maxRejectedHints limits the keys that wait. The hints of further keys are retried at each handoff.
	maxRejectedHints = 1024
)

// rejectedHints holds the hashes of the keys whose hints wait for rejectedHintDelay. The zero value is empty.
type rejectedHints struct {
	mu         sync.Mutex
	rejectedAt map[uint64]time.Time
}

func (r *rejectedHints) add(hash uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rejectedAt == nil {
		r.rejectedAt = map[uint64]time.Time{}
	}
	maps.DeleteFunc(r.rejectedAt, func(_ uint64, at time.Time) bool { return time.Since(at) >= rejectedHintDelay })
	if len(r.rejectedAt) < maxRejectedHints {
		r.rejectedAt[hash] = time.Now()
	}
}

func (r *rejectedHints) isWaiting(hash uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, isKnown := r.rejectedAt[hash]
	return isKnown && time.Since(at) < rejectedHintDelay
}
