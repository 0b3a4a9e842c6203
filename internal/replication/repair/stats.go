package repair

import (
	"math"
	"sync"
	"sync/atomic"

	"unkai"
)

// verified is when a bucket was last found equal at all present replicas.
type verified struct {
	mu    sync.Mutex
	at    int64
	first int64 // when it was first looked at
	// differ is how many keys were not equal everywhere at the last look.
	differ int64
}

// leave notes that another node compares the bucket now: what this one has found counts
// no more for how long it has waited.
func (v *verified) leave() {
	v.mu.Lock()
	v.first = 0
	v.mu.Unlock()
}

type counters struct {
	compared, differed, counted atomic.Int64
}

// Stats counts what was compared and repaired since the start.
type Stats struct {
	Compared     int64 // buckets compared by this node with all other replicas
	Differed     int64 // of those, not equal at the first look
	TreesRebuilt int64 // buckets counted anew
	// Unreconciled is how many keys were not equal everywhere when their buckets were
	// looked at last, as far as this node compares them.
	Unreconciled int64
	// OldestVerifiedAt is when the bucket was last found equal at all its replicas for which
	// that is longest ago, among those that this node compares; 0: all of them just
	// were, or there is none. In milliseconds since 1970.
	OldestVerifiedAt int64
	OldestBucket     unkai.Bucket // which that is
}

// Stats are the counters at this moment.
func (r *Repairer) Stats() Stats {
	r.init()
	s := Stats{Compared: r.stats.compared.Load(), Differed: r.stats.differed.Load(), TreesRebuilt: r.stats.counted.Load()}
	top := r.Topology()
	oldest := int64(math.MaxInt64)
	for b := range r.verified {
		if !r.leads(top.Route(unkai.Bucket(b))) {
			continue
		}
		v := &r.verified[b]
		v.mu.Lock()
		s.Unreconciled += v.differ
		if at := max(v.at, v.first); v.first != 0 && at < oldest {
			oldest, s.OldestBucket = at, unkai.Bucket(b)
		}
		v.mu.Unlock()
	}
	if oldest != math.MaxInt64 {
		s.OldestVerifiedAt = oldest
	}
	return s
}
