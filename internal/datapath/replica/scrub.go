package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// Scrubber reads every record once every few days, so that corruption is detected while the other
// replicas can still restore the record. Set the fields, then call Run.
type Scrubber struct {
	Replica *Local
	// OnError is called when the scan of a bucket fails.
	OnError func(unkai.Bucket, error)

	records, passes, corrupt, bucket atomic.Int64
}

const (
	// scrubPeriod is the target duration of a full pass.
	scrubPeriod = 3 * 24 * time.Hour
	// The scrubber pauses after each scrubChunkBytes. minScrubPause limits it to 8 MiB/s, so large
	// stores take longer than scrubPeriod. maxScrubPause keeps a scan from staying open for long.
	scrubChunkBytes = 256 << 10
	minScrubPause   = time.Second / 32
	maxScrubPause   = time.Second / 4
	// maxScrubSuspects limits the corrupt keys that one scan collects for CheckRecord.
	maxScrubSuspects = 256
)

// ScrubStats reports a Scrubber's progress.
type ScrubStats struct {
	Records int64 // Records read since startup
	Passes  int64 // Completed passes over the store
	Corrupt int64 // Corrupt records found
	Bucket  int64 // Current bucket
}

// Stats returns the current counters.
func (s *Scrubber) Stats() ScrubStats {
	return ScrubStats{s.records.Load(), s.passes.Load(), s.corrupt.Load(), s.bucket.Load()}
}

// Run scrubs until ctx is done.
func (s *Scrubber) Run(ctx context.Context) {
	buckets := len(s.Replica.trees)
	perBucket := scrubPeriod / time.Duration(buckets)
	for b := 0; ; b++ {
		// Sleep first, because a starting node is busy.
		if wait.Sleep(ctx, perBucket/2) != nil {
			return
		}
		if b == buckets {
			b = 0
			s.passes.Add(1)
		}
		s.bucket.Store(int64(b))
		start := time.Now()
		err := s.Scrub(ctx, unkai.Bucket(b), perBucket/2)
		if remaining := perBucket/2 - time.Since(start); remaining > 0 && wait.Sleep(ctx, remaining) != nil {
			return
		}
		if err != nil && ctx.Err() == nil {
			s.OnError(unkai.Bucket(b), err)
		}
	}
}

// Scrub reads one bucket, paced to take about budget.
func (s *Scrubber) Scrub(ctx context.Context, b unkai.Bucket, budget time.Duration) error {
	r := s.Replica
	if !r.isMember(r.topology().Route(b)) {
		return nil
	}
	st := r.engine.Stats()
	size := (st.UsedBytes + st.Bytes) / int64(len(r.trees)) // Approximate bucket size
	pause := min(max(time.Duration(float64(budget)*scrubChunkBytes/float64(max(size, scrubChunkBytes))), minScrubPause), maxScrubPause)
	var suspects []hashedKey
	untracked, bytesRead := false, 0
	for e, err := range r.engine.Scan(b) {
		s.records.Add(1)
		switch {
		case errors.Is(err, store.ErrCorrupt):
			s.corrupt.Add(1)
			if hash := r.topology().Space().Hash(e.Key); len(e.Key) > 0 && hash == e.Hash && len(suspects) < maxScrubSuspects {
				suspects = append(suspects, hashedKey{hash, slices.Clone(e.Key)})
			} else {
				untracked = true
			}
		case err != nil:
			return fmt.Errorf("scrub bucket %d: %w", b, err)
		}
		if bytesRead += len(e.Key) + len(e.Record.Item.Value) + store.MaxRecordOverhead; bytesRead >= scrubChunkBytes {
			bytesRead = 0
			if wait.Sleep(ctx, pause) != nil {
				return ctx.Err()
			}
		}
	}
	if wait.Sleep(ctx, pause*time.Duration(bytesRead)/scrubChunkBytes) != nil {
		return ctx.Err()
	}
	for _, n := range suspects {
		r.CheckRecord(b, n.hash, n.key)
	}
	if untracked {
		// After a rebuild the tree differs from the other replicas' trees, so repair restores the
		// record.
		r.trees[b].invalidate()
	}
	return ctx.Err()
}

type hashedKey struct {
	hash uint64
	key  []byte
}
