package replica

import (
	"bytes"
	"iter"
	"math"
	"slices"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// damage is a way in which a record of a fakeStore is corrupt.
type damage int

const (
	intact           damage = iota
	corruptButCached        // Only scans of the value fail
	corruptValue            // Reads of the head still succeed
	corruptRecord           // All reads fail
	garbledKey              // All reads fail, and a scan yields another key
	missingKey              // All reads fail, and a scan yields no key
)

type fakeRecord struct {
	store.Entry
	bucket     kv.Bucket
	damage     damage
	fetched    bool
	lastAccess uint32
}

// fakeStore is a store.Engine whose faults, corruption and fsyncs a test controls. It identifies a method by its
// name. All scans have the name "Scan", and a snapshot has the methods "All" and "Close".
type fakeStore struct {
	store.Engine

	// A test sets these fields while no call is running.
	delaysSync    bool // Writes and barriers complete only in syncNext
	isDeviceBound bool
	stats         store.Stats // Stats adds the record counts. Full rejects the writes that need space.

	mu            sync.Mutex
	records       map[string]*fakeRecord
	unsynced      map[string]bool
	bounds        [numBuckets]purge.Bounds
	pending       []*store.Write
	calls         map[string]int
	faults        map[string][]error
	hooks         map[string][]func()
	forcedSyncs   int
	openSnapshots int
}

func newFakeStore() *fakeStore {
	return &fakeStore{
		records: map[string]*fakeRecord{}, unsynced: map[string]bool{},
		calls: map[string]int{}, faults: map[string][]error{}, hooks: map[string][]func(){},
	}
}

// fail makes the next calls of a method return errs, one each. A nil error lets its call succeed.
func (s *fakeStore) fail(method string, errs ...error) {
	s.faults[method] = append(s.faults[method], errs...)
}

// before makes the next calls of a method run hooks, one each, before they take effect.
func (s *fakeStore) before(method string, hooks ...func()) {
	s.hooks[method] = append(s.hooks[method], hooks...)
}

// after is like before, but a hook runs when the call has taken effect. A scan has then selected its records.
func (s *fakeStore) after(method string, hooks ...func()) { s.before("after "+method, hooks...) }

func takeFirst[T any](queues map[string][]T, name string) (first T) {
	if queue := queues[name]; len(queue) > 0 {
		first, queues[name] = queue[0], queue[1:]
	}
	return first
}

func (s *fakeStore) runHook(name string) {
	s.mu.Lock()
	hook := takeFirst(s.hooks, name)
	s.mu.Unlock()
	if hook != nil {
		hook()
	}
}

// run calls a method's hooks, and its body under the lock unless the method must fail.
func (s *fakeStore) run(method string, body func() error) error {
	s.runHook(method)
	s.mu.Lock()
	s.calls[method]++
	err := takeFirst(s.faults, method)
	if err == nil {
		err = body()
	}
	s.mu.Unlock()
	s.runHook("after " + method)
	return err
}

func succeed() error { return nil }

func (s *fakeStore) Head(_ kv.Bucket, _ uint64, key []byte) (f store.ReadResult, _ error) {
	err := s.run("Head", func() (err error) {
		f, err = s.lookUp(key, corruptRecord)
		return err
	})
	f.Record.Item.Value, f.Record.CausalMeta = nil, nil
	return f, err
}

func (s *fakeStore) Get(
	_ kv.Bucket, _ uint64, key, dst []byte, access store.AccessTime,
) (f store.ReadResult, _ []byte, _ error) {
	err := s.run("Get", func() (err error) {
		f, err = s.lookUp(key, corruptValue)
		if r := s.records[string(key)]; r != nil && access != store.NoAccess {
			r.fetched, r.lastAccess = true, uint32(access)
		}
		return err
	})
	start, end := len(dst), len(dst)+f.ValueLen
	dst = append(append(dst, f.Record.Item.Value...), f.Record.CausalMeta...)
	if f.ValueLen > 0 {
		f.Record.Item.Value = dst[start:end:end]
	}
	if f.CausalMetaLen > 0 {
		f.Record.CausalMeta = dst[end:]
	}
	return f, dst, err
}

// lookUp fails if the record has at least the given damage.
func (s *fakeStore) lookUp(key []byte, fatal damage) (store.ReadResult, error) {
	f := store.ReadResult{Unsynced: s.unsynced[string(key)]}
	r := s.records[string(key)]
	if r == nil {
		return f, nil
	}
	if r.damage >= fatal {
		return store.ReadResult{}, store.ErrCorrupt
	}
	f.Record, f.Fetched, f.LastAccess = r.Record, r.fetched, r.lastAccess
	f.ValueLen, f.CausalMetaLen = len(r.Record.Item.Value), len(r.Record.CausalMeta)
	return f, nil
}

func (s *fakeStore) Write(w *store.Write) {
	s.complete(w, s.run("Write", func() error { return s.applyWrite(w) }))
}

func (s *fakeStore) applyWrite(w *store.Write) error {
	if err := w.Validate(); err != nil {
		return err
	}
	old := s.records[string(w.Key)]
	if old == nil {
		old = new(fakeRecord)
	}
	isExpected := old.Record.Ballot == w.ExpectedBallot && old.Record.Promise == w.ExpectedPromise
	switch {
	case w.ReplaceCorrupt && old.damage < corruptValue:
		return store.ErrConflict
	case w.ReplaceCorrupt:
	case old.damage >= corruptRecord, w.KeepValue && old.damage == corruptValue:
		return store.ErrCorrupt
	case !isExpected, w.KeepValue && !w.CanKeepValueOf(old.Record.Kind(), len(old.Record.CausalMeta) > 0):
		return store.ErrConflict
	}
	if s.stats.Full && !w.UseReserve && !w.Record.Tombstone {
		return store.ErrFull
	}
	e := store.Entry{Hash: w.Hash, Key: w.Key, Record: w.Record}
	next := &fakeRecord{Entry: e.Clone(), bucket: w.Bucket, fetched: w.Fetched, lastAccess: w.LastAccess}
	if w.KeepValue {
		next.Record.Item.Value, next.damage = old.Record.Item.Value, old.damage
	}
	s.records[string(w.Key)] = next
	s.unsynced[string(w.Key)] = s.delaysSync
	return nil
}

func (s *fakeStore) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(s, b, entries, skipped, w)
}

func (s *fakeStore) Barrier(w *store.Write) {
	s.complete(w, s.run("Barrier", func() error {
		if w.ForceSync {
			s.forcedSyncs++
		}
		return nil
	}))
}

func (s *fakeStore) complete(w *store.Write, err error) {
	if err == nil && s.delaysSync {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pending = append(s.pending, w)
		return
	}
	w.Err = err
	w.Callback.WriteDone(w)
}

// syncNext completes the oldest pending write or barrier with err. It reports whether there was one.
func (s *fakeStore) syncNext(err error) bool {
	s.mu.Lock()
	if len(s.pending) == 0 {
		s.mu.Unlock()
		return false
	}
	w := s.pending[0]
	s.pending = s.pending[1:]
	s.mu.Unlock()
	w.Err = err
	w.Callback.WriteDone(w)
	return true
}

func (s *fakeStore) syncAll(err error) {
	for s.syncNext(err) {
		continue
	}
}

var allHashes = []store.HashRange{{Last: math.MaxUint64}}

// selectRecords returns a bucket's records in hash order. A corrupt record is in every range, because its hash
// cannot be trusted.
func (s *fakeStore) selectRecords(b kv.Bucket, ranges []store.HashRange) (out []fakeRecord) {
	for _, r := range s.records {
		hasHash := func(h store.HashRange) bool { return h.First <= r.Hash && r.Hash <= h.Last }
		if r.bucket == b && (r.damage >= corruptRecord || slices.ContainsFunc(ranges, hasHash)) {
			out = append(out, *r)
		}
	}
	slices.SortFunc(out, func(a, b fakeRecord) int { return compareEntries(a.Entry, b.Entry) })
	return out
}

// yieldRecords yields the records, and then err unless it is nil. A record with at least the fatal damage is corrupt.
func yieldRecords(records []fakeRecord, fatal damage, err error, yield func(store.Entry, error) bool) {
	for _, r := range records {
		var corruption error
		if r.damage >= fatal {
			r.Record, corruption = store.Record{}, store.ErrCorrupt
		}
		switch r.damage {
		case garbledKey:
			r.Key = bytes.ToUpper(r.Key)
		case missingKey:
			r.Key = nil
		}
		if !yield(r.Entry, corruption) {
			return
		}
	}
	if err != nil {
		yield(store.Entry{}, err)
	}
}

func (s *fakeStore) scan(b kv.Bucket, ranges []store.HashRange, fatal damage) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var records []fakeRecord
		err := s.run("Scan", func() error {
			records = s.selectRecords(b, ranges)
			return takeFirst(s.faults, "end of Scan")
		})
		yieldRecords(records, fatal, err, yield)
	}
}

func (s *fakeStore) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return s.ScanRanges(b, allHashes)
}

func (s *fakeStore) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return s.scan(b, ranges, corruptButCached)
}

func (s *fakeStore) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(s.scan(b, ranges, corruptRecord))
}

// ScanDue only counts its calls.
func (s *fakeStore) ScanDue(kv.Bucket, int64, int64) iter.Seq2[store.DueEntry, error] {
	_ = s.run("ScanDue", succeed)
	return func(func(store.DueEntry, error) bool) {}
}

type fakeSnapshot struct {
	store   *fakeStore
	records []fakeRecord
}

func (s *fakeStore) Snapshot(b kv.Bucket) (snapshot store.Snapshot, _ error) {
	err := s.run("Snapshot", func() error {
		s.openSnapshots++
		snapshot = fakeSnapshot{s, s.selectRecords(b, allHashes)}
		return nil
	})
	return snapshot, err
}

func (s fakeSnapshot) All() iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		yieldRecords(s.records, corruptButCached, s.store.run("All", succeed), yield)
	}
}

func (s fakeSnapshot) Close() error {
	s.store.mu.Lock()
	s.store.openSnapshots--
	s.store.mu.Unlock()
	return s.store.run("Close", succeed)
}

func (s *fakeStore) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	for i := range requests {
		requests[i].Err = s.run("Purge", func() error { return s.purgeRecord(b, &requests[i]) })
	}
}

func (s *fakeStore) purgeRecord(b kv.Bucket, req *store.PurgeRequest) error {
	f, err := s.lookUp(req.Key, corruptRecord)
	if err != nil {
		return err
	}
	digest := kv.Ballot(0)
	if f.CausalMetaLen > 0 {
		digest = f.Record.Promise
	}
	if f.Record.Kind() == store.KindNone || f.Record.Ballot != req.Ballot || digest != req.Digest {
		return store.ErrConflict
	}
	if digest == 0 {
		s.bounds[b].MinBallot = max(s.bounds[b].MinBallot, f.Record.Promise)
	}
	delete(s.records, string(req.Key))
	return nil
}

func (s *fakeStore) DropBucket(b kv.Bucket) error {
	return s.run("DropBucket", func() error {
		for _, r := range s.selectRecords(b, allHashes) {
			delete(s.records, string(r.Key))
		}
		s.bounds[b] = purge.Bounds{}
		return nil
	})
}

func (s *fakeStore) boundsOf(b kv.Bucket) purge.Bounds {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bounds[b]
}

func (s *fakeStore) MinBallot(b kv.Bucket) kv.Ballot { return s.boundsOf(b).MinBallot }

func (s *fakeStore) Watermark(b kv.Bucket) kv.Watermark { return s.boundsOf(b).Watermark }

func (s *fakeStore) RaiseMinBallot(b kv.Bucket, at kv.Ballot) error {
	return s.run("RaiseMinBallot", func() error {
		s.bounds[b].MinBallot = max(s.bounds[b].MinBallot, at)
		return nil
	})
}

func (s *fakeStore) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	return s.run("SetWatermark", func() error {
		s.bounds[b].Watermark = w
		return nil
	})
}

func (s *fakeStore) IsDeviceBound() bool { return s.isDeviceBound }

func (s *fakeStore) Prefetch([]store.Location) {}

func (s *fakeStore) Stats() store.Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts := store.Counts{Bytes: s.stats.Bytes}
	for _, r := range s.records {
		counts.Add(store.CountRecord(r.Record.Kind(), 0))
	}
	stats := s.stats
	stats.Counts = counts
	return stats
}
