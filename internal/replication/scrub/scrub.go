// Package scrub schedules and paces the background verification of a replica's records.
//
// [replica.Local.VerifyBucket] does the work. Package replica defines the Merkle trees and usage counters that it
// checks.
package scrub

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/telemetry/retries"
	"unkai/internal/telemetry/stat"
)

// Scrubber reads every record once every few days, so that corruption is detected while the other
// replicas can still restore the record. It also checks the Merkle trees and the usage counters
// against the records. Set the fields, then call Run.
type Scrubber struct {
	Replica *replica.Local
	// Hints, if set, returns the hint store, or nil while that is closed.
	Hints func() *replica.Hints
	// Position stores the next bucket, so that a pass continues after a restart. Only Run uses it.
	Position PositionFile
	// OnError is called when the scrub of a bucket fails, or its position cannot be saved.
	OnError func(kv.Bucket, error)
	// Retries records the result of each bucket. It may be nil.
	Retries *retries.Tracker

	counters       replica.VerifyCounters
	passes, bucket atomic.Int64 // See Stats
}

// PositionFile is a small file that is replaced atomically.
type PositionFile interface {
	Load() ([]byte, error)
	Save(b []byte) error
}

const (
	// passPeriod is the target duration of a full pass.
	// A pass that is spread over this time needs no adaptive pacing; see docs/decisions/replication.md#pacing.
	passPeriod = 3 * 24 * time.Hour
	// The scrubber pauses after each chunkBytes. minPause limits it to 8 MiB/s, so large
	// stores take longer than passPeriod. maxPause keeps a scan from staying open for long.
	chunkBytes = replica.VerifyChunkBytes
	minPause   = time.Second / 32
	maxPause   = time.Second / 4
	// saveInterval is the minimum time between two saves of the position. Each save writes a file, and a crash
	// only repeats the work since the last one.
	saveInterval = time.Minute
)

// Stats reports a Scrubber's progress.
type Stats struct {
	Records int64 // Records read since startup
	Passes  int64 // Completed passes over the store
	Corrupt int64 // Corrupt records found
	Bucket  int64 // Current bucket
	// Mismatches counts the buckets whose tree or counters were rebuilt because they did not match
	// the records.
	Mismatches int64
}

// Report declares the scrubber's statistics.
func (s Stats) Report(out *stat.Set) {
	out.Add(s.Records).Metric("scrub_records_total", "Records checked for corruption by the background scrub.")
	out.Add(s.Passes).Metric("scrub_passes_total",
		"Complete passes of the background scrub over this node's store. A pass takes three days, or longer above 2 TiB.")
	out.Add(s.Corrupt).Metric("scrub_damaged_total", "Corrupt records found by the background scrub.")
	out.Add(s.Bucket).
		Metric("scrub_bucket", "The bucket that the background scrub has reached. It continues there after a restart.")
	out.Add(s.Mismatches).Metric("scrub_mismatches_total",
		"Buckets whose Merkle tree or namespace counts the background scrub rebuilt because they did not match the records.")
}

// Stats returns the current counters.
func (s *Scrubber) Stats() Stats {
	return Stats{
		Records:    s.counters.Records.Load(),
		Passes:     s.passes.Load(),
		Corrupt:    s.counters.Corrupt.Load(),
		Bucket:     s.bucket.Load(),
		Mismatches: s.counters.Mismatches.Load(),
	}
}

// Run scrubs until ctx is done.
func (s *Scrubber) Run(ctx context.Context) {
	buckets := s.Replica.BucketCount()
	perBucket := passPeriod / time.Duration(buckets)
	b := s.loadPosition()
	s.bucket.Store(int64(b))
	// Sleep first, because a starting node is busy.
	for savedAt := time.Now(); wait.Sleep(ctx, perBucket/2) == nil; {
		start := time.Now()
		err := s.Scrub(ctx, kv.Bucket(b), perBucket/2)
		if ctx.Err() != nil {
			return
		}
		s.Retries.Record(retries.Scrub, 0, err)
		if err != nil {
			s.OnError(kv.Bucket(b), err)
		}
		b = (b + 1) % buckets
		if b == 0 {
			s.passes.Add(1)
		}
		s.bucket.Store(int64(b))
		if time.Since(savedAt) >= saveInterval {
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
	text, err := s.Position.Load()
	if err != nil {
		return 0
	}
	b, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || b < 0 || b >= s.Replica.BucketCount() {
		return 0
	}
	return b
}

func (s *Scrubber) savePosition(b int) {
	if err := s.Position.Save(fmt.Appendln(nil, b)); err != nil {
		s.OnError(kv.Bucket(b), fmt.Errorf("save the position of the scrub: %w", err))
	}
}

// Scrub reads one bucket, paced to take about budget.
func (s *Scrubber) Scrub(ctx context.Context, b kv.Bucket, budget time.Duration) error {
	st := s.Replica.StoreStats()
	size := (st.UsedBytes + st.Bytes) / int64(s.Replica.BucketCount()) // Approximate bucket size
	pause := time.Duration(float64(budget) * chunkBytes / float64(max(size, chunkBytes)))
	pause = min(max(pause, minPause), maxPause)
	sleep := func(bytes int) error { return wait.Sleep(ctx, pause*time.Duration(bytes)/chunkBytes) }
	err := s.Replica.VerifyBucket(ctx, b, &s.counters, sleep)
	if s.Hints != nil && s.Hints() != nil {
		err = errors.Join(err, s.Hints().VerifyHints(b, &s.counters, sleep))
	}
	return err
}
