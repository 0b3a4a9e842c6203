package replica

import (
	"context"
	"errors"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// scanPauseFactor is the time that runScans pauses after a bucket, relative to the time worked.
const scanPauseFactor = 2

// hidingEpoch returns the epoch of the last flush or consistency mode change. Both leave hidden
// records behind, which only a scan finds.
func hidingEpoch(top *topology.Topology) uint32 { return uint32(max(top.FlushEpoch, top.ModeEpoch)) }

func (r *Local) needsScan(b unkai.Bucket) bool {
	return r.sweeps.buckets[b].scannedEpoch.Load() != hidingEpoch(r.topology())
}

func (r *Local) hasDueIndex(b unkai.Bucket) bool {
	index, ok := r.engine.(store.PersistentDueIndex)
	return !ok || index.HasDueIndex(b)
}

// runScans does the work that reads whole buckets, until ctx is done.
func (s *Sweeper) runScans(ctx context.Context) {
	r, report := s.Replica, s.errorReporter(ctx)
	for range wait.Ticks(ctx.Done(), sweepPollInterval) {
		report(0, r.saveSweptEpoch())
		worked := false
		for i := range r.sweeps.buckets {
			b := unkai.Bucket(i)
			if !r.needsScan(b) && r.hasDueIndex(b) {
				continue
			}
			start := time.Now()
			report(b, s.backfillAndScan(ctx, b))
			if worked = true; wait.Sleep(ctx, scanPauseFactor*time.Since(start)) != nil {
				return
			}
		}
		if !worked {
			continue
		}
		report(0, r.saveSweptEpoch())
		if s.Backlog().Scans > 0 && wait.Sleep(ctx, minSweepBackoff) != nil {
			return
		}
	}
}

// backfillAndScan completes a bucket's due index and scans the bucket, as far as either is needed.
// A full disk has no space for the index, so a scan then expires the bucket's items.
func (s *Sweeper) backfillAndScan(ctx context.Context, b unkai.Bucket) (err error) {
	r := s.Replica
	if index, ok := r.engine.(store.PersistentDueIndex); ok && !index.HasDueIndex(b) {
		if r.engine.Stats().Full {
			return s.scanBucket(ctx, b)
		}
		if b == 0 || index.HasDueIndex(b-1) {
			err = index.BackfillDue(b)
			r.scheduleIndexLookup(b)
		}
	}
	if r.needsScan(b) {
		err = errors.Join(err, s.scanBucket(ctx, b))
	}
	return err
}

// saveSweptEpoch persists whether any bucket needs a scan, so that a restart repeats no finished
// scan.
func (r *Local) saveSweptEpoch() error {
	index, ok := r.engine.(store.PersistentDueIndex)
	if !ok {
		return nil
	}
	epoch := hidingEpoch(r.topology())
	for b := range r.sweeps.buckets {
		if r.sweeps.buckets[b].scannedEpoch.Load() != epoch || r.sweeps.scans.Load() > 0 {
			epoch = 0
			break
		}
	}
	if index.SweptEpoch() == unkai.Epoch(epoch) {
		return nil
	}
	return index.SetSweptEpoch(unkai.Epoch(epoch))
}

// scanBucket sweeps all records of a bucket.
func (s *Sweeper) scanBucket(ctx context.Context, b unkai.Bucket) error {
	s.Replica.sweeps.scans.Add(1)
	defer s.Replica.sweeps.scans.Add(-1)
	w := s.beginPass(b)
	w.sched.scannedEpoch.Store(hidingEpoch(w.top)) // A later write of a flushed record resets it
	err := w.sweepRecords(ctx)
	w.sched.scanFailed.Store(err != nil && ctx.Err() == nil || w.incomplete)
	if err != nil || w.incomplete {
		w.sched.scannedEpoch.Store(0)
	}
	return w.finishPass(err)
}

func (w *sweepPass) sweepRecords(ctx context.Context) error {
	for e, err := range w.Replica.scanned.countRecords(scanForSweep, w.Replica.engine.Scan(w.bucket)) {
		if errors.Is(err, store.ErrCorrupt) {
			continue // Never purge a corrupt record
		}
		if err != nil {
			return err
		}
		w.classifyRecord(&e)
		if err := w.processBatches(ctx, sweepBatch); err != nil {
			return err
		}
	}
	return w.processBatches(ctx, 1)
}
