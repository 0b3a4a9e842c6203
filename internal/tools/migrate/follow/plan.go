package follow

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/records"
	"unkai/internal/tools/migrate/redis"
)

const (
	maxExamples = 20
	planPage    = 1000
)

// Plan is what following would change in a cluster that already has keys. If the source has lost writes, the cluster
// may have their last copy.
type Plan struct {
	Overwritten humanize.KeySample // Keys that differ from the source's
	Deleted     humanize.KeySample // Keys that the source lacks
	Added       humanize.KeySample // Keys that the cluster lacks, perhaps because they were deleted
}

// adoptExistingKeys enters the cluster's keys in the ledger, once the operator has accepted every difference from the
// source. It writes nothing. A later write by a client is a conflict.
func (f *Follower) adoptExistingKeys(ctx context.Context) error {
	err := f.visitClusterKeys(true /* withValues */, func(k *kv.Listed) error {
		if f.isKept(k.Key) {
			return nil
		}
		db, _ := findDatabase(k.Key)
		f.usedDatabases[db] = true
		record := records.Record{Item: k.Item}
		record.SetPlainValue(k.Item.Value)
		return f.ledger.Put(k.Key, f.newEntry(k.Key, k.Item.CAS, k.Item.Expiry, records.DigestContent(record.Item)))
	})
	if err != nil || f.ledger.Len() == 0 {
		return err
	}
	var plan Plan
	if err := f.compareSource(&plan); err != nil {
		return err
	}
	err = f.findDeletedKeys(&plan.Deleted)
	if err != nil || plan.Overwritten.Count+plan.Deleted.Count+plan.Added.Count == 0 {
		return err
	}
	return f.cfg.Confirm(ctx, &plan)
}

// isKept reports whether a key of the cluster belongs to another application.
func (f *Follower) isKept(key []byte) bool {
	return slices.ContainsFunc(f.cfg.KeepPrefixes, func(prefix string) bool {
		return bytes.HasPrefix(key, []byte(prefix))
	})
}

func (f *Follower) visitClusterKeys(withValues bool, visit func(*kv.Listed) error) error {
	for q := (kv.List{Values: withValues, Limit: planPage}); ; {
		page, err := f.listPage(q)
		for i := 0; i < len(page.Keys) && err == nil; i++ {
			err = visit(&page.Keys[i])
		}
		if err != nil || page.Done {
			return err
		}
		q.First = page.Next
	}
}

// compareSource scans the source, and adds the keys that differ or are new to plan. It sets IsScanned in the ledger
// entry of each key that the source has, so that findDeletedKeys can find the others.
func (f *Follower) compareSource(plan *Plan) error {
	f.startScan()
	f.updateStatus(func(s *Status) { s.Phase = Comparing })
	for f.scan.isRunning() {
		db, names, err := f.nextPage()
		if err != nil {
			return err
		}
		for key, err := range f.source.ReadKeys(db, names) {
			if err == nil && key.Record != nil {
				err = f.compareKey(key, plan)
			}
			if err != nil {
				return fmt.Errorf("compare database %d: %w", db, err)
			}
		}
		f.updateStatus(func(s *Status) { s.Steps++ })
	}
	return nil
}

func (f *Follower) compareKey(key *redis.Key, plan *Plan) error {
	return f.ledger.Update(key.Stored, func(e *ledger.Entry) {
		if e.CAS == 0 { // The ledger has no entry, so the cluster lacks the key
			plan.Added.Add(key.Stored, maxExamples)
		}
		if e.CAS == 0 || e.IsScanned { // SCAN can repeat a key
			return
		}
		e.IsScanned = true
		hasSameContent := e.Content == records.DigestContent(key.Record.Item)
		if !hasSameContent || !f.to.HasSameExpiry(key.Stored, e.Expiry, key.Record.Expiry) {
			plan.Overwritten.Add(key.Stored, maxExamples)
		}
	})
}

func (f *Follower) findDeletedKeys(found *humanize.KeySample) error {
	return f.visitClusterKeys(false /* withValues */, func(k *kv.Listed) error {
		e, err := f.ledger.Get(k.Key)
		if e.CAS != 0 && !e.IsScanned {
			found.Add(k.Key, maxExamples)
		}
		return err
	})
}
