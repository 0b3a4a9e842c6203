package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// All survivors exchange their inventories, and compute the same plan from them (disaster.NewPlan). The journal
// stores the inventory, so that it does not change after a restart.

// storeScan is the result of reading a whole store.
type storeScan struct {
	buckets map[kv.Bucket]disaster.Summary
	corrupt []kv.Bucket // These have no entry in buckets
	counter uint64      // The highest ballot counter; all survivors continue above it
}

// takeInventory reads the store and persists its inventory. It removes unreadable records, which
// the merge then takes from other copies. It returns the engine to use from then on.
func (p *Participant) takeInventory(ctx context.Context, st Store, engine store.Engine) (store.Engine, error) {
	scan, err := p.scanStore(ctx, engine)
	if err == nil && len(scan.corrupt) > 0 {
		engine, scan, err = p.removeCorruption(ctx, st, engine, scan.corrupt)
	}
	if err != nil {
		return nil, err
	}
	inv, err := p.describeDirectory()
	if err != nil {
		return nil, err
	}
	inv.Buckets = scan.buckets
	inv.Counter = max(inv.Counter, scan.counter)
	return engine, p.cfg.Journal.advance(p.pending, func(s *state) { s.Inventory = &inv })
}

// removeCorruption replaces corrupt records with empty ones. It rebuilds the store if even some keys
// are unreadable.
// A rebuild copies the store, so removeCorruption first waits for enough free space.
func (p *Participant) removeCorruption(
	ctx context.Context, st Store, engine store.Engine, buckets []kv.Bucket,
) (store.Engine, storeScan, error) {
	if hasUnreadableBlock(ctx, engine, buckets) { // A cancellation during this wait leaves the store unchanged.
		if err := p.AwaitSpace(ctx); err != nil {
			return nil, storeScan{}, err
		}
	}
	scan, err := p.clearAndRescan(ctx, engine, buckets)
	if err != nil || len(scan.corrupt) == 0 {
		return engine, scan, err
	}
	p.cfg.OnPhase("recovering: rebuilding the store without its unreadable blocks")
	if engine, err = st.Rebuild(ctx); err != nil {
		return nil, scan, err
	}
	if scan, err = p.clearAndRescan(ctx, engine, scan.corrupt); err == nil && len(scan.corrupt) > 0 {
		err = fmt.Errorf("bucket %d is still unreadable after a rebuild; move the data directory to another disk",
			scan.corrupt[0])
	}
	return engine, scan, err
}

// hasUnreadableBlock reports whether it finds corruption that hides even the keys before ctx ends.
func hasUnreadableBlock(ctx context.Context, engine store.Engine, buckets []kv.Bucket) bool {
	for _, b := range buckets {
		for e, err := range engine.Scan(b) {
			if ctx.Err() != nil {
				return false
			}
			if errors.Is(err, store.ErrCorrupt) && len(e.Key) == 0 {
				return true
			}
		}
	}
	return false
}

// clearAndRescan replaces the corrupt records of buckets, and reads the whole store again. It first
// persists the list of buckets, because the store does not show the loss afterwards.
func (p *Participant) clearAndRescan(
	ctx context.Context, engine store.Engine, buckets []kv.Bucket,
) (storeScan, error) {
	err := p.cfg.Journal.advance(p.pending, func(s *state) {
		s.Corrupt = topology.NewBucketSet(slices.Concat(s.Corrupt.Buckets(), buckets))
	})
	for i := 0; i < len(buckets) && err == nil; i++ {
		err = clearCorruptRecords(engine, buckets[i])
		for errors.Is(err, store.ErrFull) && p.PauseForSpace(ctx, "more" /* amount */, time.Second) == nil {
			err = clearCorruptRecords(engine, buckets[i])
		}
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		return storeScan{}, err
	}
	return p.scanStore(ctx, engine)
}

// clearCorruptRecords replaces each corrupt record of b whose key is readable with an empty record.
// That record holds only a promise, which is at least 1 because the zero Record stands for no record.
func clearCorruptRecords(engine store.Engine, b kv.Bucket) error {
	w := newWriter(engine)
	for e, err := range engine.Scan(b) {
		if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 {
			w.start(&store.Write{
				Bucket:         b,
				Hash:           e.Hash,
				Key:            e.Key,
				ReplaceCorrupt: true,
				Record:         store.Record{Promise: max(engine.MinBallot(b), 1)},
			})
		}
	}
	if err := w.finish(); err != nil && !errors.Is(err, store.ErrConflict) { // The next scan finds what is left
		return fmt.Errorf("remove the corrupt records of bucket %d: %w", b, err)
	}
	return nil
}

func (p *Participant) scanStore(ctx context.Context, engine store.Engine) (storeScan, error) {
	scan := storeScan{buckets: map[kv.Bucket]disaster.Summary{}}
	start := time.Now()
	for b := range p.pending.Buckets {
		p.cfg.OnPhase(formatProgress("reading the store", b, p.pending.Buckets, start))
		if err := scan.addBucket(ctx, engine, kv.Bucket(b)); err != nil {
			return scan, err
		}
	}
	return scan, nil
}

func (s *storeScan) addBucket(ctx context.Context, engine store.Engine, b kv.Bucket) error {
	sum := disaster.Summary{Bounds: store.ReadBounds(engine, b)}
	s.counter = max(s.counter, sum.MaxCounter())
	for e, err := range engine.Scan(b) {
		switch {
		case errors.Is(err, store.ErrCorrupt):
			s.corrupt = append(s.corrupt, b)
			return nil
		case err != nil || ctx.Err() != nil:
			return fmt.Errorf("read bucket %d: %w", b, errors.Join(err, ctx.Err()))
		case e.Record.Ballot != 0:
			sum.Digest += merkle.RecordDigest(e.Hash, replica.RecordVersion(&e.Record))
			s.counter = max(s.counter, e.Record.Ballot.Counter())
		}
	}
	if sum != (disaster.Summary{}) {
		s.buckets[b] = sum
	}
	return nil
}

func formatProgress(work string, done, total int, start time.Time) string {
	text := fmt.Sprintf("recovering: %s: %d of %d buckets", work, done, total)
	if done > 0 {
		text += fmt.Sprintf(", about %v left",
			(time.Since(start) / time.Duration(done) * time.Duration(total-done)).Round(time.Second))
	}
	return text
}
