package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

const (
	numBuckets = 2 * maxSweepWorkers
	// testBucket holds the records of the tests that need only one bucket.
	testBucket kv.Bucket = 3
	// flushedEpoch precedes the flushes of baseTopology.
	flushedEpoch kv.Epoch = 1
)

var errInjected = errors.New("injected failure")

// baseTopology has three nodes that store every bucket. Keys with the prefix "cart:" are always-writable, and the
// prefixes "old" and "cart:old" are flushed.
var baseTopology = sync.OnceValue(func() *topology.Topology {
	top := topologytest.New(topologytest.Shape{ClusterID: 7, Buckets: numBuckets})
	top = topologytest.AddNamespace(top, "cart:", 1, 1, 1)
	top = topologytest.Seal(top.FlushKeys(topology.FlushScope{Prefix: []byte("old")}, 0))
	return topologytest.Seal(top.FlushKeys(topology.FlushScope{Prefix: []byte("cart:old")}, 0))
})

// nextFlush flushes a prefix that no key has. Every bucket then needs a scan.
var nextFlush = sync.OnceValue(func() *topology.Topology {
	return topologytest.Seal(baseTopology().FlushKeys(topology.FlushScope{Prefix: []byte("unused")}, 0))
})

// A call is a request of the sweeper that can fail.
type call struct {
	name   string
	bucket kv.Bucket // testBucket if the request has none
}

// fixture is a Sweeper with a fake store, replica and cluster. The fakes fail the test if the sweeper breaks a rule
// of theirs. Create it in a synctest bubble.
type fixture struct {
	*Sweeper
	store.Engine // Nil; the fixture implements the methods that the sweeper needs
	t            *testing.T
	top          atomic.Pointer[topology.Topology]
	// onCall runs before each call, without a lock. The call fails if it returns an error.
	onCall func(call) error
	// blockerOf is the response of the other replicas to a purge check.
	blockerOf  func(key string) PurgeBlocker
	canExpire  func(key string) bool
	isFollower atomic.Bool

	mu            sync.Mutex
	records       map[string]*fakeRecord
	index         [numBuckets]map[indexEntry]bool
	indexed       kv.Bucket // The buckets below it have a due index
	swept         kv.Epoch
	space         store.Stats
	watermark     kv.Watermark
	calls         map[string]int
	reported      []error
	checked       []string // Arguments of CheckRecord
	purgedOnPeers []string
}

type fakeRecord struct {
	store.Record
	bucket      kv.Bucket
	isCorrupt   bool
	isConfirmed bool // CheckPurge has passed
	isRecheck   bool // The next read follows Expire
}

type indexEntry struct {
	due int64
	key string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		t: t, records: map[string]*fakeRecord{}, calls: map[string]int{}, indexed: numBuckets,
		watermark: kv.Watermark{Counter: 100, Seat: 3},
		onCall:    func(call) error { return nil },
		blockerOf: func(string) PurgeBlocker { return PurgeBlocker{} },
		canExpire: func(string) bool { return true },
	}
	f.top.Store(baseTopology())
	f.restart()
	return f
}

// restart replaces the sweeper and its schedule.
func (f *fixture) restart() {
	f.Sweeper = &Sweeper{
		Replica:      f,
		Schedule:     NewSchedule(f, func() *topology.View { return &f.top.Load().View }),
		Expire:       f.expire,
		ShouldExpire: func(kv.Bucket) bool { return !f.isFollower.Load() },
		CheckPurge:   f.checkPurge,
		PurgeOnPeers: f.purgeOnPeers,
		Now:          func() int64 { return in(0) },
		OnError: func(_ kv.Bucket, err error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.reported = append(f.reported, err)
		},
	}
}

// restartSwept restarts with a store that needs no scan.
func (f *fixture) restartSwept() {
	f.swept = f.top.Load().LastFlushEpoch()
	f.restart()
}

// runFor runs the sweeper's loops for d. That includes the polls at the end of d.
func (f *fixture) runFor(d time.Duration) {
	ctx, cancel := context.WithTimeout(f.t.Context(), d+time.Microsecond)
	defer cancel()
	f.Run(ctx)
}

func (f *fixture) mustSweep(b kv.Bucket) {
	f.t.Helper()
	if err := f.Sweep(f.t.Context(), b); err != nil {
		f.t.Fatal(err)
	}
}

// on makes the fixture run hook before each call with a name.
func (f *fixture) on(name string, hook func() error) {
	f.onCall = func(c call) error {
		if c.name == name {
			return hook()
		}
		return nil
	}
}

// delay makes each call with a name last for d.
func (f *fixture) delay(name string, d time.Duration) {
	f.on(name, func() error {
		time.Sleep(d)
		return nil
	})
}

// in returns the time after d, in Unix milliseconds.
func in(d time.Duration) int64 { return time.Now().Add(d).UnixMilli() }

func currentEpoch() kv.Epoch { return baseTopology().Epoch }

func item(epoch kv.Epoch, expiry int64) store.Record {
	return store.Record{Ballot: 1, Promise: 1, Epoch: epoch, Item: kv.Item{CAS: 1, Expiry: expiry}}
}

func expiringItem(ttl time.Duration) store.Record { return item(currentEpoch(), in(ttl)) }

func tombstone(epoch kv.Epoch) store.Record {
	return store.Record{Ballot: 2, Promise: 2, Epoch: epoch, Tombstone: true}
}

// value returns a version of an always-writable key. The fixture's watermark covers the counters up to 100.
func value(counter uint64, epoch kv.Epoch, expiry int64) causal.Version {
	dot := kv.MakeBallot(counter, 1)
	return causal.Version{Dot: dot, ValueDot: dot, Epoch: epoch, Item: kv.Item{CAS: uint64(dot), Expiry: expiry}}
}

func deleted(counter uint64) causal.Version {
	dot := kv.MakeBallot(counter, 1)
	return causal.Version{Dot: dot, ValueDot: dot, Epoch: currentEpoch(), Tombstone: true}
}

// eventual returns the record of concurrent versions, which must be in ascending order. A version with an Attempt
// has retried a write.
func eventual(versions ...causal.Version) store.Record {
	r := causal.Record{Versions: versions}
	for _, v := range versions {
		n := v.Dot.Counter()
		r.Seen.Intervals = append(r.Seen.Intervals, causal.Interval{Seat: v.Dot.Seat(), First: n, Last: n})
		if v.Attempt != 0 {
			r.Seen.Retries = append(r.Seen.Retries, causal.Retry{Attempt: v.Attempt, Dot: v.Dot})
		}
	}
	encoded, _ := store.EncodeCausal(&r, nil)
	return encoded
}

// put writes a record as a replica does.
func (f *fixture) put(b kv.Bucket, key string, rec store.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.putLocked(b, key, rec)
}

// putMany writes rec under n keys with a prefix. The keys sort by their numbers.
func (f *fixture) putMany(b kv.Bucket, prefix string, n int, rec store.Record) {
	for i := range n {
		f.put(b, fmt.Sprint(prefix, 10_000+i), rec)
	}
}

func (f *fixture) putLocked(b kv.Bucket, key string, rec store.Record) {
	f.removeLocked(key)
	f.records[key] = &fakeRecord{Record: rec, bucket: b}
	f.addEntry(b, store.DueTime(&rec), key)
	f.Schedule.AddRecord(b, []byte(key), &rec)
}

func (f *fixture) removeLocked(key string) {
	if r := f.records[key]; r != nil {
		delete(f.index[r.bucket], indexEntry{store.DueTime(&r.Record), key})
		delete(f.records, key)
	}
}

func (f *fixture) addEntry(b kv.Bucket, due int64, key string) {
	if f.index[b] == nil {
		f.index[b] = map[indexEntry]bool{}
	}
	if due != store.NeverDue {
		f.index[b][indexEntry{due, key}] = true
	}
}

// extendTTL changes an item's expiration time, and leaves its index entry in place.
func (f *fixture) extendTTL(key string, expiry int64) { f.records[key].Item.Expiry = expiry }

// describe returns what the store has for a key. An always-writable record has one word for each version.
func (f *fixture) describe(key string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.records[key]
	if r == nil {
		return "none"
	}
	if len(r.CausalMeta) == 0 {
		names := [...]string{store.KindPromise: "promise", store.KindTombstone: "tombstone", store.KindItem: "item"}
		return names[r.Kind()]
	}
	decoded, err := store.DecodeCausal(&r.Record)
	if err != nil {
		return "undecodable"
	}
	var words []string
	for _, v := range decoded.Versions {
		words = append(words, map[bool]string{false: "value", true: "deleted"}[v.Tombstone])
	}
	return strings.Join(words, " ")
}

func (f *fixture) expect(key, want string) {
	f.t.Helper()
	if got := f.describe(key); got != want {
		f.t.Errorf("%s: got %s, want %s", key, got, want)
	}
}

// begin counts a call, and returns its injected failure.
func (f *fixture) begin(name string, b kv.Bucket) error {
	f.mu.Lock()
	f.calls[name]++
	f.mu.Unlock()
	return f.onCall(call{name, b})
}

// The methods of store.Engine and store.PersistentDueIndex.

func (f *fixture) Stats() store.Stats {
	f.mu.Lock()
	defer f.mu.Unlock()
	stats := f.space
	stats.Items = int64(len(f.records))
	return stats
}

func (f *fixture) Watermark(kv.Bucket) kv.Watermark { return f.watermark }

func (f *fixture) Head(b kv.Bucket, _ uint64, key []byte) (store.ReadResult, error) {
	name := "Head"
	f.mu.Lock()
	if r := f.records[string(key)]; r != nil && r.isRecheck {
		name, r.isRecheck = "Recheck", false
	}
	f.mu.Unlock()
	found, err := f.read(name, b, key)
	found.Record.Item.Value, found.Record.CausalMeta = nil, nil
	return found, err
}

func (f *fixture) Get(b kv.Bucket, _ uint64, key, dst []byte, _ store.AccessTime) (store.ReadResult, []byte, error) {
	found, err := f.read("Get", b, key)
	return found, dst, err
}

func (f *fixture) read(name string, b kv.Bucket, key []byte) (store.ReadResult, error) {
	if err := f.begin(name, b); err != nil {
		return store.ReadResult{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch r := f.records[string(key)]; {
	case r == nil || r.bucket != b:
		return store.ReadResult{}, nil
	case r.isCorrupt:
		return store.ReadResult{}, store.ErrCorrupt
	default:
		return store.ReadResult{Record: r.Record, ValueLen: len(r.Item.Value), CausalMetaLen: len(r.CausalMeta)}, nil
	}
}

func (f *fixture) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return func(yield func(store.DueEntry, error) bool) {
		if err := f.begin("ScanDue", b); err != nil {
			yield(store.DueEntry{}, err)
			return
		}
		var entries []indexEntry
		f.mu.Lock()
		for e := range f.index[b] {
			if b < f.indexed && e.due >= from && e.due <= to {
				entries = append(entries, e)
			}
		}
		f.mu.Unlock()
		slices.SortFunc(entries, func(a, b indexEntry) int {
			return cmp.Or(cmp.Compare(a.due, b.due), strings.Compare(a.key, b.key))
		})
		for _, e := range entries {
			if !yield(store.DueEntry{Due: e.due, Key: []byte(e.key)}, nil) {
				return
			}
		}
	}
}

func (f *fixture) HasDueIndex(b kv.Bucket) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return b < f.indexed
}

func (f *fixture) BackfillDue(b kv.Bucket) error {
	if err := f.begin("BackfillDue", b); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if b != f.indexed || f.space.Full {
		f.t.Errorf("backfill of bucket %d after %d buckets; the store is full: %t", b, f.indexed, f.space.Full)
	}
	f.indexed++
	return nil
}

func (f *fixture) RemoveStaleDue(b kv.Bucket, entries []store.DueEntry) error {
	if err := f.begin("RemoveStaleDue", b); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range entries {
		delete(f.index[b], indexEntry{e.Due, string(e.Key)})
		if r := f.records[string(e.Key)]; r != nil && r.bucket == b {
			f.addEntry(b, store.DueTime(&r.Record), string(e.Key))
		}
	}
	return nil
}

func (f *fixture) SweptEpoch() kv.Epoch { return f.swept }

func (f *fixture) SetSweptEpoch(epoch kv.Epoch) error {
	if err := f.begin("SetSweptEpoch", testBucket); err != nil {
		return err
	}
	f.swept = epoch
	return nil
}

// The methods of Replica.

func (f *fixture) PurgeRecords(b kv.Bucket, tombstones []Tombstone) (purged int, started bool, err error) {
	if f.begin("StartPurge", b) != nil {
		return 0, false, nil
	}
	if err := f.begin("PurgeRecords", b); err != nil {
		return 0, true, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range tombstones {
		key := string(g.Key)
		r := f.records[key]
		if r == nil || r.bucket != b || r.Ballot != g.Ballot || (len(r.CausalMeta) > 0 && r.Promise != g.Digest) {
			continue
		}
		if r.isCorrupt || (strings.HasPrefix(key, "key") && r.Tombstone && len(r.CausalMeta) == 0 && !r.isConfirmed) {
			f.t.Errorf("the sweeper has purged %s, which is corrupt or an unconfirmed tombstone", key)
		}
		f.removeLocked(key)
		purged++
	}
	return purged, true, nil
}

func (f *fixture) TrimRecord(b kv.Bucket, _ uint64, key []byte, flush causal.Flush) bool {
	if f.begin("TrimRecord", b) != nil {
		return false
	}
	f.update(string(key), func(r causal.Record) (causal.Record, bool) {
		r, hadFlushed := r.RemoveFlushed(flush, f.watermark)
		r, changed := r.Purge(f.watermark, flush)
		return r, hadFlushed || changed
	})
	return true
}

// update changes an always-writable record.
func (f *fixture) update(key string, change func(causal.Record) (causal.Record, bool)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.records[key]
	stored, _ := store.DecodeCausal(&r.Record) // An error leaves no versions
	if next, isChanged := change(stored); isChanged && len(next.Versions) > 0 {
		encoded, _ := store.EncodeCausal(&next, nil)
		f.putLocked(r.bucket, key, encoded)
	}
}

func (f *fixture) CheckRecord(_ kv.Bucket, _ uint64, key []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checked = append(f.checked, string(key))
}

func (f *fixture) ScanForSweep(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		if err := f.begin("ScanForSweep", b); err != nil {
			yield(store.Entry{}, err)
			return
		}
		found := map[string]fakeRecord{}
		f.mu.Lock()
		for key, r := range f.records {
			if r.bucket == b {
				found[key] = *r
			}
		}
		f.mu.Unlock()
		for _, key := range slices.Sorted(maps.Keys(found)) {
			e, err := store.Entry{Key: []byte(key), Record: found[key].Record}, error(nil)
			if found[key].isCorrupt {
				e.Record, err = store.Record{}, store.ErrCorrupt
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

func (f *fixture) Sync() error { return f.begin("Sync", testBucket) }

// The functions of Sweeper.

// expire stores tombstones. Those of always-writable keys get counters above 500.
func (f *fixture) expire(keys [][]byte) {
	if len(keys) == 0 {
		f.t.Error("Expire has received no keys")
	}
	hasFailed := f.begin("Expire", testBucket) != nil
	for _, k := range keys {
		key := string(k)
		f.mu.Lock()
		r := *f.records[key]
		f.mu.Unlock()
		switch {
		case hasFailed || !f.canExpire(key):
		case len(r.CausalMeta) > 0:
			f.update(key, func(stored causal.Record) (causal.Record, bool) {
				env := causal.Env{Now: in(0), Dot: kv.MakeBallot(max(500, stored.MaxDot().Counter())+1, 2)}
				out, _ := env.Apply(stored, &kv.Op{Key: k}, nil)
				return out.Record, out.Changed
			})
		case r.Item.Expiry == 0 || r.Item.Expiry > in(0):
			f.t.Errorf("%s has not expired", key)
		default:
			f.put(r.bucket, key, tombstone(f.top.Load().Epoch))
		}
		f.mu.Lock()
		f.records[key].isRecheck = len(r.CausalMeta) == 0
		f.mu.Unlock()
	}
}

func (f *fixture) checkPurge(_ context.Context, b kv.Bucket, tombstones []Tombstone) (blockers []PurgeBlocker) {
	if f.begin("CheckPurge", b) != nil {
		return slices.Repeat([]PurgeBlocker{{BlockedByUnresponsive, 2}}, len(tombstones))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range tombstones {
		blocker := f.blockerOf(string(g.Key))
		blockers = append(blockers, blocker)
		if r := f.records[string(g.Key)]; r != nil {
			r.isConfirmed = blocker.Reason == NotBlocked
		}
	}
	return blockers
}

func (f *fixture) purgeOnPeers(_ context.Context, b kv.Bucket, _ kv.Epoch, tombstones []Tombstone) {
	if f.begin("PurgeOnPeers", b) != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range tombstones {
		f.purgedOnPeers = append(f.purgedOnPeers, string(g.Key))
	}
}
