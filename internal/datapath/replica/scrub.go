package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// Scrubber reads every record once every few days, so that corruption is detected while the other
// replicas can still restore the record. It also checks the Merkle trees and the usage counters
// against the records. Set the fields, then call Run.
type Scrubber struct {
	Replica *Local
	// Position stores the next bucket, so that a pass continues after a restart. It may be nil.
	Position PositionFile
	// OnError is called when the scrub of a bucket fails, or its position cannot be saved.
	OnError func(unkai.Bucket, error)

	records, passes, corrupt, mismatches, bucket atomic.Int64
}

// PositionFile is a small file that is replaced atomically.
type PositionFile interface {
	Load() ([]byte, error)
	Save(b []byte) error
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
	// scrubSaveInterval is the minimum time between two saves of the position.
	scrubSaveInterval = time.Minute
)

// ScrubStats reports a Scrubber's progress.
type ScrubStats struct {
	Records int64 // Records read since startup
	Passes  int64 // Completed passes over the store
	Corrupt int64 // Corrupt records found
	Bucket  int64 // Current bucket
	// Mismatches counts the buckets whose tree or counters were rebuilt because they did not match
	// the records.
	Mismatches int64
}

// Stats returns the current counters.
func (s *Scrubber) Stats() ScrubStats {
	return ScrubStats{s.records.Load(), s.passes.Load(), s.corrupt.Load(), s.bucket.Load(), s.mismatches.Load()}
}

// Run scrubs until ctx is done.
func (s *Scrubber) Run(ctx context.Context) {
	buckets := len(s.Replica.trees)
	perBucket := scrubPeriod / time.Duration(buckets)
	b := s.loadPosition()
	s.bucket.Store(int64(b))
	// Sleep first, because a starting node is busy.
	for savedAt := time.Now(); wait.Sleep(ctx, perBucket/2) == nil; {
		start := time.Now()
		err := s.Scrub(ctx, unkai.Bucket(b), perBucket/2)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			s.OnError(unkai.Bucket(b), err)
		}
		if b = (b + 1) % buckets; b == 0 {
			s.passes.Add(1)
		}
		s.bucket.Store(int64(b))
		if time.Since(savedAt) >= scrubSaveInterval {
			savedAt = time.Now()
			s.savePosition(b)
		}
		if remaining := perBucket/2 - time.Since(start); remaining > 0 && wait.Sleep(ctx, remaining) != nil {
			return
		}
	}
}

// loadPosition returns the bucket at which the last run stopped. A missing or corrupt file only
// restarts the pass.
func (s *Scrubber) loadPosition() int {
	if s.Position == nil {
		return 0
	}
	text, err := s.Position.Load()
	if err != nil {
		return 0
	}
	b, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || b < 0 || b >= len(s.Replica.trees) {
		return 0
	}
	return b
}

func (s *Scrubber) savePosition(b int) {
	if s.Position == nil {
		return
	}
	if err := s.Position.Save(fmt.Appendln(nil, b)); err != nil {
		s.OnError(unkai.Bucket(b), fmt.Errorf("save the position of the scrub: %w", err))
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
	check := r.beginTreeCheck(b)
	for e, err := range r.scanned.countRecords(scanForScrub, r.engine.Scan(b)) {
		s.records.Add(1)
		switch {
		case err == nil:
			check.addRecord(&e)
			r.scheduleSweep(b, &e.Record) // Finds a flushed record whose scan a crash has canceled
		case errors.Is(err, store.ErrCorrupt):
			s.corrupt.Add(1)
			if hash := r.topology().Space().Hash(e.Key); len(e.Key) > 0 && hash == e.Hash && len(suspects) < maxScrubSuspects {
				suspects = append(suspects, hashedKey{hash, slices.Clone(e.Key)})
			} else {
				untracked = true
			}
		default:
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
	switch {
	case untracked:
		// After a rebuild the tree differs from the other replicas' trees, so repair restores the
		// record.
		r.trees[b].invalidate()
	case len(suspects) > 0: // Restoring them rebuilds the tree
	case !r.endTreeCheck(check):
		before := r.trees[b].corrections.Load()
		err := r.RebuildTree(ctx, b)
		s.mismatches.Add(r.trees[b].corrections.Load() - before) // The check may be a false alarm
		return err
	case r.TreeInfo(b).Shallow && len(r.topology().Route(b).Members) > 1:
		// Deepen the tree before an outage needs it, while the records are in the page cache.
		return r.RebuildTree(ctx, b)
	}
	return ctx.Err()
}

type hashedKey struct {
	hash uint64
	key  []byte
}
