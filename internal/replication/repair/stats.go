package repair

import (
	"math"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/telemetry/stat"
)

// verification records when a bucket was last verified. Only the bucket's leader keeps the record current, although
// other replicas may compare the bucket too.
type verification struct {
	mu              sync.Mutex // guards the fields below
	verifiedAt      int64      // Unix milliseconds; 0 if never
	firstComparedAt int64      // since this node became the bucket's leader
	// differingKeys is the count from the last comparison.
	differingKeys int64
}

// resetLeadership is called while another node leads the bucket, so that this time does not count
// toward the bucket's age here.
func (v *verification) resetLeadership() {
	v.mu.Lock()
	v.firstComparedAt = 0
	v.mu.Unlock()
}

type counters struct {
	compared, differed atomic.Int64
}

// Stats holds the repair statistics since startup.
type Stats struct {
	Compared int64 // comparisons that found a bucket equal on all replicas
	Differed int64 // comparisons in which the roots differed
	// Unreconciled is the number of keys that differed at the last comparison of the buckets that
	// this node leads.
	Unreconciled int64
	// OldestVerifiedAt is the verification time, in Unix milliseconds, of the least recently
	// verified bucket that this node leads. A bucket's first comparison under this leader counts
	// instead if it is later. The time is 0 if no bucket has been compared.
	OldestVerifiedAt int64
	OldestBucket     kv.Bucket // the least recently verified bucket
}

// Report declares the statistics of anti-entropy repair. now is in Unix milliseconds.
func (s Stats) Report(out *stat.Set, now int64) {
	out.Add(s.Compared).JSON("repair.equal").
		Metric("repair_equal_total", "Anti-entropy comparisons that found a bucket identical on all replicas.")
	out.Add(s.Differed).JSON("repair.different").
		Metric("repair_different_total", "Anti-entropy comparisons that initially found a difference between replicas.")
	out.Add(s.Unreconciled).JSON("repair.unreconciled").
		Metric("unreconciled", "Keys known to differ between replicas, in the buckets that this node repairs.")
	var age float64
	if s.OldestVerifiedAt != 0 {
		age = float64(max(0, now-s.OldestVerifiedAt)) / 1000
		out.Add(s.OldestBucket).JSON("repair.oldest_bucket")
	}
	out.Add(age).JSON("repair.oldest_seconds")
	out.Add(int64(age)).Metric("repair_oldest_seconds",
		"Seconds since this node's least recently verified bucket was found identical on all replicas.")
}

// Stats returns the current statistics.
func (r *Repairer) Stats() Stats {
	r.init()
	s := Stats{Compared: r.stats.compared.Load(), Differed: r.stats.differed.Load()}
	top := r.View()
	oldest := int64(math.MaxInt64)
	for b := range r.verified {
		if r.findRole(top, top.Route(kv.Bucket(b)), false /* isRequested */) != roleLeader {
			continue
		}
		v := &r.verified[b]
		v.mu.Lock()
		s.Unreconciled += v.differingKeys
		if at := max(v.verifiedAt, v.firstComparedAt); v.firstComparedAt != 0 && at < oldest {
			oldest, s.OldestBucket = at, kv.Bucket(b)
		}
		v.mu.Unlock()
	}
	if oldest != math.MaxInt64 {
		s.OldestVerifiedAt = oldest
	}
	return s
}
