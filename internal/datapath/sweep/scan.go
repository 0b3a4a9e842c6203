package sweep

import (
	"context"
	"errors"
	"time"

	"unkai/internal/base/pace"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A flush or a mode change hides records, but does not add them to the due index. The loop in this file scans each
// bucket once after such an event. It also backfills the due index of a store that lacks it.

// runScans does the work that reads whole buckets, until ctx is done.
func (s *Sweeper) runScans(ctx context.Context) {
	report := s.errorReporter(ctx)
	for range wait.Ticks(ctx.Done(), sweepPollInterval) {
		report(0, s.Schedule.saveSweptEpoch())
		worked := false
		for i := range s.Schedule.buckets {
			b := kv.Bucket(i)
			if !s.Schedule.needsScan(b) && s.Schedule.hasDueIndex(b) {
				continue
			}
			pacer := pace.Pacer{IsUrgent: s.isShortOfSpace()}
			start := time.Now()
			report(b, s.backfillAndScan(ctx, b))
			worked = true
			if wait.Sleep(ctx, pacer.PauseAfter(time.Since(start))) != nil {
				return
			}
		}
		if !worked {
			continue
		}
		report(0, s.Schedule.saveSweptEpoch())
		if s.Backlog().Scans > 0 && wait.Sleep(ctx, minSweepBackoff) != nil {
			return
		}
	}
}

// backfillAndScan completes a bucket's due index and scans the bucket, as far as either is needed.
// A full disk has no space for the index, so a scan then expires the bucket's items.
// BackfillDue requires ascending order, so a bucket waits until the previous one has its index.
func (s *Sweeper) backfillAndScan(ctx context.Context, b kv.Bucket) (err error) {
	if index, ok := s.Schedule.engine.(store.PersistentDueIndex); ok && !index.HasDueIndex(b) {
		if s.Schedule.engine.Stats().Full {
			return s.scanBucket(ctx, b)
		}
		if b == 0 || index.HasDueIndex(b-1) {
			err = index.BackfillDue(b)
			s.Schedule.RequestLookup(b)
		}
	}
	if s.Schedule.needsScan(b) {
		err = errors.Join(err, s.scanBucket(ctx, b))
	}
	return err
}

// scanBucket sweeps all records of a bucket.
// A bucket needs a scan while its scannedEpoch differs from hidingEpoch, the epoch of the last flush or mode change.
// A pass is incomplete if it could not remove a record that the due index may not list. The scan is then repeated.
func (s *Sweeper) scanBucket(ctx context.Context, b kv.Bucket) error {
	s.Schedule.scans.Add(1)
	defer s.Schedule.scans.Add(-1)
	w := s.beginPass(b)
	w.sched.scannedEpoch.Store(hidingEpoch(w.top)) // A later write of a flushed record resets it
	err := w.sweepRecords(ctx)
	hasFailed := err != nil && ctx.Err() == nil
	w.sched.scanFailed.Store(hasFailed || w.incomplete)
	if err != nil || w.incomplete {
		w.sched.scannedEpoch.Store(0)
	}
	return w.finishPass(err)
}

func (w *sweepPass) sweepRecords(ctx context.Context) error {
	for e, err := range w.Replica.ScanForSweep(w.bucket) {
		if errors.Is(err, store.ErrCorrupt) {
			continue // Never purge a corrupt record
		}
		if err != nil {
			return err
		}
		w.classifyRecord(&e)
		if err := w.processChunks(ctx, sweepChunk); err != nil {
			return err
		}
	}
	return w.processChunks(ctx, 1 /* minChunk */)
}
