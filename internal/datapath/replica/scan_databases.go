package replica

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/store"
)

// Keys are stored in hash order, so a small Redis database is spread among the keys of a large one. Each
// bucket therefore remembers the databases that it lacks. A write removes its database from that set,
// and a scan of the whole bucket computes the set again. Such a scan is a survey, and a bucket has at most
// one at a time.
//
// A listing of a database skips the buckets that lack it. The set is part of the bucket's tree (tree.go). It may
// omit a database that is absent, which costs only a scan.

// markPresent records that the bucket may have keys of some databases. While a survey runs (isSurveyed), t.surveyed
// collects them, because the scan may miss those writes. The caller must hold t.mu.
func (t *tree) markPresent(databases rediskey.DatabaseSet) {
	t.absent &^= databases
	if t.isSurveyed {
		t.surveyed |= databases
	}
}

// beginSurvey reports whether the bucket needs a scan, and whether the caller must call endSurvey.
func (t *tree) beginSurvey(wanted rediskey.DatabaseSet) (needsScan, began bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	needsScan = wanted&^t.absent != 0 || t.activeBulks > 0 // A bulk install reports its keys when it ends
	began = needsScan && !t.isSurveyed
	if began {
		t.isSurveyed = true
		t.surveyed = 0
	}
	return needsScan, began
}

// endSurvey marks the databases as absent that were neither found by the survey nor written during it.
func (t *tree) endSurvey(found rediskey.DatabaseSet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.absent |= ^(found | t.surveyed)
	t.isSurveyed = false
}

// ScanDatabases yields a bucket's records in a hash range, without their values. It may skip flushed
// records and those of other databases. The caller must first call WaitForInFlight, because a write can
// be acknowledged before its bucket has noticed it.
//
// A flush also applies to always-writable keys, but their late writes can survive it. The scan therefore does not
// skip such a key because of its epoch.
func (r *Local) ScanDatabases(
	b kv.Bucket, hashes store.HashRange, wanted rediskey.DatabaseSet, yield func(e *store.Entry, corrupt bool) bool,
) error {
	t := &r.Trees.buckets[b]
	needsScan, began := t.beginSurvey(wanted)
	if !needsScan {
		return nil
	}
	top := r.topology()
	isComplete := hashes.First <= top.Space().FirstHash(b) && hashes.Last >= top.Space().LastHash(b)
	var found rediskey.DatabaseSet
	needsValue := func(*store.HeadEntry) bool { return false }
	opts := ScanOptions{
		Purpose: ScanForListing, Ranges: []store.HashRange{hashes}, NeedsValue: needsValue, OnCorrupt: YieldCorrupt,
	}
	err := r.Scan(b, opts, func(e *store.Entry, corrupt bool) bool {
		if !corrupt && top.IsFlushed(e.Key, e.Record.Epoch) && !top.IsEventual(e.Key) {
			return true
		}
		found |= rediskey.DatabaseOf(e.Key)
		more := yield(e, corrupt)
		isComplete = isComplete && more
		return more
	})
	if err != nil || !isComplete {
		found = rediskey.AllDatabases
	}
	if began {
		t.endSurvey(found)
	}
	return err
}
