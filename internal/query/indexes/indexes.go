// Package indexes keeps a node's part of the secondary indexes: it has the store note by what each
// record can be found, builds what is missing, and removes what is no longer true.
package indexes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/throttle"
	"unkai/internal/store"
)

// Config is what a Keeper needs. All of it is wanted.
type Config struct {
	Engine   store.Engine
	Topology func() *topology.Topology
	// StateFile remembers what has been built, while the store does.
	StateFile File
	// WaitForThrottle waits until bytes that were read slow nobody down.
	WaitForThrottle func(ctx context.Context, bytes int) error
	// SeekCost is what it costs to look up one record, as bytes that could be read in order meanwhile.
	SeekCost int
	// RelaxedSync says that a loss of power may take from the store what was called durable.
	RelaxedSync bool
	// CanPurge says whether no other replica holds anything earlier than some records.
	CanPurge func(ctx context.Context, b unkai.Bucket, gone []replica.Tombstone) []replica.PurgeBlocker
	Log      *slog.Logger
}

// File is a small file that is replaced as a whole.
type File interface {
	Load() ([]byte, error)
	Save(b []byte) error
}

// Maintainer keeps the indexes of a node.
type Maintainer struct {
	Config
	changed  chan struct{}
	throttle throttle.RateLimiter
	hurt     atomic.Bool // entries were damaged

	unreadable atomic.Int64

	mu    sync.Mutex
	kept  []kept        // by ascending number
	ready set           // the same
	each  time.Duration // to build a bucket, lately; 0: not known
	why   string        // it does not go on

	// Of tidy, which the goroutine of Run alone uses.
	touched *touched // nil: nothing was ever kept
	tidied  bool     // nothing was untrue then but what has lost terms since
	entries int64    // of all indexes, when it last looked
	most    int64    // records that may lose terms while it looks, before that goes on at full speed
	epoch   unkai.Epoch
	left    time.Time // when all is looked at because that epoch began; zero: it was
}

// kept is an index here. Buckets below Built have been built; all records that were applied since
// it is kept are found by it, wherever they are.
type kept struct {
	topology.Index
	BuiltBuckets int `json:"built"`
}

const (
	// saveEvery is how often it is written down how far building is.
	saveEvery = 10 * time.Second
	// again is after what time is tried again what has failed.
	again = 5 * time.Second
	// slice is about how many bytes are read at once.
	slice = 4 << 20
	// recent is by about how many buckets the time that is left is judged.
	recent = 16
)

// saved is what the file has.
type saved struct {
	Indexes []kept `json:"indexes"`
	// Running: a process has not ended yet, or not well.
	Running bool `json:"running,omitempty"`
}

// Open is a Keeper, which keeps from now on what it has kept before. Nothing was written to the
// engine since that was opened.
func Open(cfg Config) *Maintainer {
	k := &Maintainer{Config: cfg, changed: make(chan struct{}, 1)}
	var was saved
	b, err := cfg.StateFile.Load()
	if err == nil {
		err = json.Unmarshal(b, &was)
	}
	switch {
	case err == nil:
		k.kept = was.Indexes
	case !errors.Is(err, fs.ErrNotExist):
		cfg.Log.Warn("failed to read the index build state; rebuilding all indexes", "err", err)
	}
	if was.Running { // what was built may be lost, however the store syncs by now
		for i := range k.kept {
			k.kept[i].BuiltBuckets = 0
		}
	}
	k.set(k.kept)
	return k
}

// Close writes down that all that the engine was given is durable: it was closed.
func (k *Maintainer) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.RelaxedSync || len(k.kept) == 0 {
		return nil
	}
	return k.saveLocked(false)
}

// set has the engine note the terms of some indexes.
func (k *Maintainer) set(some []kept) {
	if k.ready = k.ready.prepare(some); len(k.ready) == 0 {
		k.Engine.SetIndexer(nil)
		return
	}
	if k.touched == nil {
		k.touched = new(touched)
	}
	all, touched := k.ready, k.touched
	of := func(dst []store.Term, e store.Entry) []store.Term {
		if !all.has(e.Key) {
			return dst
		}
		touched.prepare(e.Hash)
		return all.terms(dst, e)
	}
	k.Engine.SetIndexer(&store.Indexer{
		Extract: of,
		ExtractNew: func(dst []store.Term, e store.Entry) []store.Term {
			out := of(dst, e)
			if all.has(e.Key) && all.countUnreadable(&e, out[len(dst):]) {
				k.unreadable.Add(1)
			}
			return out
		},
		OnOutdated: func(hash uint64, key []byte) {
			if all.has(key) {
				touched.note(hash)
			}
		},
		MayBeUnindexed: marked,
	})
}

// NotifyChange hears that there is another topology.
func (k *Maintainer) NotifyChange() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// Run keeps what the topology has, until the context ends.
func (k *Maintainer) Run(ctx context.Context) {
	var saved time.Time
	for ctx.Err() == nil {
		done, err := k.Step(ctx)
		if err == nil && !done && time.Since(saved) > saveEvery {
			saved, err = time.Now(), k.save()
		}
		k.note(err)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			k.Log.Warn("index maintenance failed; retrying", "err", err,
				"hint", "if this repeats, run 'unkai index list' and check the disk")
			k.await(ctx, again)
		case done:
			k.await(ctx, tidyEvery)
		}
	}
}

// await waits for a change, or for so long if there are indexes.
func (k *Maintainer) await(ctx context.Context, d time.Duration) {
	var due <-chan time.Time
	if len(k.kept) > 0 { // only this goroutine changes them
		t := time.NewTimer(d)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-ctx.Done():
	case <-k.changed:
	case <-due:
	}
}

// note remembers why it does not go on.
func (k *Maintainer) note(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.why = ""; err != nil {
		k.why = err.Error()
	}
}

// Step does a part of what there is to do. It is done when there is nothing.
func (k *Maintainer) Step(ctx context.Context) (done bool, err error) {
	if err := k.follow(); err != nil {
		return false, err
	}
	if k.hurt.Swap(false) {
		if err := k.renew(); err != nil {
			k.hurt.Store(true)
			return false, err
		}
	}
	if done, err = k.build(ctx); err != nil || !done {
		return false, err
	}
	return true, k.tidy(ctx)
}

// wanted are the indexes that are to be kept, and those that go; changed: they are not the present ones.
// Only the goroutine of Run may ask.
func (k *Maintainer) wanted() (next, gone []kept, changed bool) {
	top := k.Topology()
	for _, x := range k.kept {
		there := slices.ContainsFunc(top.Indexes, func(o topology.Index) bool { return o.Number == x.Number })
		if there || x.Number > top.LastIndexNumber { // the topology may be an earlier one
			next = append(next, x)
		} else {
			gone = append(gone, x)
		}
	}
	for _, x := range top.Indexes {
		if !slices.ContainsFunc(next, func(o kept) bool { return o.Number == x.Number }) {
			next = append(next, kept{Index: x})
		}
	}
	return next, gone, len(next) != len(k.kept) || len(gone) > 0
}

// follow keeps the indexes that the topology has, and no others.
func (k *Maintainer) follow() error {
	next, gone, changed := k.wanted()
	if !changed {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	slices.SortFunc(next, func(a, b kept) int { return int(a.Number) - int(b.Number) })
	k.each = 0
	if len(gone) == 0 {
		k.kept = next
		k.set(next)
		return nil
	}
	if err := k.drop(gone, next); err != nil { // they are kept, so it is tried again
		return fmt.Errorf("drop an index: %w", err)
	}
	k.kept = next
	return k.saveLocked(true)
}

// drop forgets what some of the indexes that are kept have, and notes the terms of the rest. That
// something is missing is written down before.
func (k *Maintainer) drop(some, rest []kept) error {
	for i := range k.kept {
		if slices.ContainsFunc(some, func(x kept) bool { return x.Number == k.kept[i].Number }) {
			k.kept[i].BuiltBuckets = 0
		}
	}
	if err := k.saveLocked(true); err != nil {
		return err
	}
	k.set(rest)
	for _, x := range some {
		if err := k.Engine.DropIndex(x.Number); err != nil {
			return err
		}
	}
	return nil
}

// renew forgets all indexes, so that they are built anew.
func (k *Maintainer) renew() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.Log.Warn("found corrupt index entries; rebuilding all indexes",
		"hint", "check the disk; 'unkai index list' shows the progress")
	k.each = 0
	err := k.drop(k.kept, nil)
	k.set(k.kept)
	if err != nil {
		return fmt.Errorf("drop corrupt indexes: %w", err)
	}
	return nil
}

func (k *Maintainer) save() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.saveLocked(true)
}

func (k *Maintainer) saveLocked(running bool) error {
	b, err := json.Marshal(saved{k.kept, running && k.RelaxedSync})
	if err == nil {
		err = k.StateFile.Save(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the index build state: %w", err)
	}
	return nil
}

// IsBuilt reports whether all that this node holds is found by an index.
func (k *Maintainer) IsBuilt(number uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	i := slices.IndexFunc(k.kept, func(x kept) bool { return x.Number == number })
	return i >= 0 && k.kept[i].BuiltBuckets == k.Topology().Buckets
}

// Candidates is the engine's. Where that is damaged the indexes are built anew.
func (k *Maintainer) Candidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		for c, err := range k.Engine.ScanCandidates(from, last) {
			if errors.Is(err, store.ErrCorrupt) {
				k.hurt.Store(true)
				k.NotifyChange()
			}
			if !yield(c, err) {
				return
			}
		}
	}
}

// Report is how far a node is.
type Report struct {
	Epoch   unkai.Epoch `json:"epoch"`
	Indexes []Progress  `json:"indexes"`
	// LastError it does not go on; "": it does.
	LastError string `json:"why,omitempty"`
}

// Progress is how far an index is at a node.
type Progress struct {
	Number       uint32  `json:"number"`
	FractionDone float64 `json:"done"` // from 0 to 1
	// SecondsLeft is in how many seconds it will be built, about; 0: nobody knows.
	SecondsLeft float64 `json:"left"`
	// Unreadable counts the values that the index could not read since this node started.
	Unreadable int64 `json:"unreadable,omitempty"`
}

// UnreadableValues returns how many values under an index this node could not read since it started.
func (k *Maintainer) UnreadableValues() int64 { return k.unreadable.Load() }

// Report says how far this node is.
func (k *Maintainer) Report() Report {
	top := k.Topology()
	k.mu.Lock()
	defer k.mu.Unlock()
	out := Report{Epoch: top.Epoch, LastError: k.why}
	for _, x := range k.kept {
		out.Indexes = append(out.Indexes, Progress{
			Number: x.Number, FractionDone: float64(x.BuiltBuckets) / float64(top.Buckets), SecondsLeft: k.each.Seconds() * float64(top.Buckets-x.BuiltBuckets),
			Unreadable: k.ready.unreadable(x.Number).Load(),
		})
	}
	return out
}

// build adds the next bucket to those indexes that lack it. It is done when none does.
func (k *Maintainer) build(ctx context.Context) (done bool, err error) {
	top := k.Topology()
	k.mu.Lock()
	b := top.Buckets
	for _, x := range k.kept {
		b = min(b, x.BuiltBuckets)
	}
	k.mu.Unlock()
	if b == top.Buckets {
		return true, nil
	}
	began := time.Now()
	if err := k.bucket(ctx, top, unkai.Bucket(b)); err != nil {
		return false, fmt.Errorf("bucket %d: %w", b, err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	took := time.Since(began)
	k.each = (cmp.Or(k.each, took)*(recent-1) + took) / recent
	built := false
	for i := range k.kept { // only this goroutine changes them
		if x := &k.kept[i]; x.BuiltBuckets == b {
			x.BuiltBuckets++
			built = built || x.BuiltBuckets == top.Buckets
		}
	}
	if built {
		return false, k.saveLocked(true)
	}
	return false, nil
}

// bucket reads one, slice by slice, as fast as copying may be.
func (k *Maintainer) bucket(ctx context.Context, top *topology.Topology, b unkai.Bucket) error {
	for r, bytes := range k.slices(top, b) {
		if err := k.Engine.BackfillTerms(b, r); err != nil {
			return err
		}
		if err := k.pay(ctx, bytes); err != nil {
			return err
		}
	}
	return nil
}

// scanned is about how many bytes it takes to read all records.
func scanned(s *store.Stats) int64 { return s.Bytes + 100*(s.Items+s.Tombstones) }

// slices are the parts in which a bucket is read, and about how many bytes each has.
func (k *Maintainer) slices(top *topology.Topology, b unkai.Bucket) iter.Seq2[store.HashRange, int] {
	return func(yield func(store.HashRange, int) bool) {
		s := k.Engine.Stats()
		bytes := scanned(&s) / int64(top.Buckets)
		slices := uint64(min(max(1, bytes/slice), 1<<16))
		space := top.Space()
		first, last := space.FirstHash(b), space.LastHash(b)
		width := (last-first)/slices + 1
		for at := first; ; at += width {
			r := store.HashRange{First: at, Last: min(last, at+width-1)}
			if r.Last < at {
				r.Last = last
			}
			if !yield(r, int(bytes/int64(slices))) || r.Last == last {
				return
			}
		}
	}
}

// pay waits for bytes that were read: as copying does, and as long as the throttle of jobs asks.
func (k *Maintainer) pay(ctx context.Context, bytes int) error {
	err := k.throttle.Wait(ctx, bytes, func() (int64, error) { return k.Topology().Throttle, nil })
	if err != nil {
		return err
	}
	return k.WaitForThrottle(ctx, bytes)
}
