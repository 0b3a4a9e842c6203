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

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/throttle"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// Config holds the dependencies of a Maintainer. All fields but SavedDirtySet and Retries are required.
type Config struct {
	Engine   store.Engine
	Topology func() *topology.Topology
	// StateFile persists the build progress. It must be as durable as the store.
	StateFile File
	// SavedDirtySet is the result of Maintainer.Checkpoint, if the store has not changed since.
	SavedDirtySet []byte
	// WaitForThrottle blocks after a read of this many bytes, to protect client latency.
	WaitForThrottle func(ctx context.Context, bytes int) error
	// SeekCost is the cost of one record lookup, in bytes of sequential reading.
	SeekCost int
	// RelaxedSync means that a power loss may undo writes that the store has acknowledged.
	RelaxedSync bool
	// CanPurge checks for each record that no other replica holds an older version.
	CanPurge func(ctx context.Context, b kv.Bucket, removed []sweep.Tombstone) []sweep.PurgeBlocker
	Log      *slog.Logger
	// Retries receives the results of background work. It may be nil.
	Retries *retries.Tracker
}

// File is a small file that is always replaced in full.
type File interface {
	Load() ([]byte, error)
	Save(b []byte) error
}

// Maintainer builds, drops and garbage-collects the indexes of a node.
//
// The topology defines the secondary indexes, and each node indexes the records that it stores. The store writes
// the entries of each new record, through the indexer that the Maintainer installs. The Maintainer backfills those
// of the existing records, one bucket at a time.
type Maintainer struct {
	Config
	changed  wait.Signal          // Wakes Run
	throttle throttle.RateLimiter // Limits the backfill to the topology's throttle for jobs
	corrupt  atomic.Bool          // A scan found corrupt entries

	unreadable atomic.Int64 // New values that an index could not read

	mu            sync.Mutex    // Guards the fields in this block
	states        []indexState  // Sorted by index number
	active        indexSet      // The same indexes, with parsed paths
	timePerBucket time.Duration // Moving average of the build time; 0 if unknown
	lastError     string        // Error of the last step, or empty
	gc            gcState
	gcUnsaved     bool      // The state file lacks a change of gc
	droppedAt     time.Time // When a bucket was last dropped, or the start
	collecting    int64     // Dirty records that the running collection has taken

	dirty   *dirtySet    // Nil until the first index exists
	scanned atomic.Int64 // Records that collections have read

	// Garbage collection state, used only by the Run goroutine.
	entries  int64 // Entries that the running collection has counted
	maxDirty int64 // A collection runs unthrottled once more records than this are dirty
}

// indexState is the local state of an index. The index covers the buckets below BuiltBuckets, and
// all records written in any bucket since it was added.
type indexState struct {
	topology.Index
	BuiltBuckets int `json:"built"`
	// HasUnreadable means that the built buckets include the entries of unreadable values, which are not JSON and have
	// no explicit terms (terms.UnreadableTerm). Earlier releases omitted those entries, so an index without this flag
	// is backfilled again.
	HasUnreadable bool `json:"has_unreadable,omitempty"`
	// WasBuilt means that the index serves queries during that backfill.
	WasBuilt bool `json:"was_built,omitempty"`
}

func (x *indexState) isBuilt(buckets int) bool { return x.WasBuilt || x.BuiltBuckets == buckets }

func (x *indexState) markUnbuilt() {
	x.BuiltBuckets = 0
	x.WasBuilt = false
}

const (
	// saveInterval is how often a build saves its progress. A crash repeats the work since then.
	saveInterval = 10 * time.Second
	// retryInterval is the wait after a failed step.
	retryInterval = 5 * time.Second
	// sliceBytes is the approximate size of one scan. The build waits for the throttle only between scans.
	sliceBytes = 4 << 20
	// averageWindow is the number of buckets in the moving average of the build time.
	averageWindow = 16
)

// savedState is the content of Config.StateFile.
type savedState struct {
	Indexes []indexState `json:"indexes"`
	// Running means that the file may be ahead of the store. With RelaxedSync, every save sets it, except for that of a
	// graceful shutdown.
	Running bool `json:"running,omitempty"`
	// GC is missing if 0.2.0 wrote the file.
	GC gcState `json:"gc,omitzero"`
}

// Open returns a Maintainer that resumes the indexes in the state file. Call it before the first
// write to the engine.
func Open(cfg Config) *Maintainer {
	m := &Maintainer{Config: cfg, changed: wait.NewSignal(), droppedAt: time.Now()}
	var state savedState
	b, err := cfg.StateFile.Load()
	if err == nil {
		err = json.Unmarshal(b, &state)
	}
	switch {
	case err == nil:
		m.states, m.gc = state.Indexes, state.GC
	case !errors.Is(err, fs.ErrNotExist):
		cfg.Log.Warn("failed to read the index build state; rebuilding all indexes", "err", err)
	}
	if state.Running { // A crash may have lost entries, whatever the sync policy is now
		for i := range m.states {
			m.states[i].markUnbuilt()
		}
	}
	m.installIndexer(m.states)
	if m.dirty != nil && !m.dirty.restoreCheckpoint(cfg.SavedDirtySet) {
		// The dirty records are unknown, so a later collection must read all records to find their stale entries.
		m.gc.LostSets++
		m.gcUnsaved = true
	}
	return m
}

// Close records a graceful shutdown. Call it after the engine has been closed, when all writes are
// durable.
func (m *Maintainer) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	needsSave := m.RelaxedSync || m.gcUnsaved // With RelaxedSync, the save clears savedState.Running
	if len(m.states) == 0 || !needsSave {
		return nil
	}
	return m.saveStateLocked(false /* running */)
}

// installIndexer makes the engine extract the terms of the selected indexes on each write.
func (m *Maintainer) installIndexer(selected []indexState) {
	m.active = m.active.withIndexes(selected)
	if len(m.active) == 0 {
		m.Engine.SetIndexer(nil)
		return
	}
	if m.dirty == nil {
		m.dirty = new(dirtySet)
	}
	active, dirty := m.active, m.dirty
	m.Engine.SetIndexer(&store.Indexer{
		Extract: active.appendTerms,
		ExtractNew: func(dst []store.Term, e store.Entry) []store.Term {
			out := active.appendTerms(dst, e)
			if active.coversKey(e.Key) && active.countUnreadable(&e, out[len(dst):]) {
				m.unreadable.Add(1)
			}
			return out
		},
		OnOutdated: func(hash uint64, key []byte) {
			if active.coversKey(key) {
				dirty.markDirty(hash)
			}
		},
	})
}

// NotifyChange wakes the Maintainer after a topology change.
func (m *Maintainer) NotifyChange() { m.changed.Notify() }

// Run maintains the indexes of the topology until the context ends.
func (m *Maintainer) Run(ctx context.Context) {
	var savedAt time.Time
	for ctx.Err() == nil {
		done, err := m.Step(ctx)
		if err == nil && !done && time.Since(savedAt) > saveInterval {
			savedAt = time.Now()
			err = m.saveState()
		}
		m.setLastError(err)
		m.Retries.Record(retries.Indexes, 0, err)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			m.Log.Warn("index maintenance failed; retrying", "err", err,
				"hint", "if this repeats, run 'unkai index list' and check the disk")
			m.waitForChange(ctx, retryInterval)
		case done:
			m.waitForChange(ctx, gcInterval)
		}
	}
}

// waitForChange waits for NotifyChange. If there are indexes, it waits at most d.
func (m *Maintainer) waitForChange(ctx context.Context, d time.Duration) {
	var due <-chan time.Time
	if len(m.states) > 0 { // Only this goroutine modifies states
		due = time.After(d)
	}
	m.changed.Wait(ctx.Done(), due)
}

func (m *Maintainer) setLastError(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastError = ""
	if err != nil {
		m.lastError = err.Error()
	}
}

// Step does one unit of maintenance. It reports done when all indexes are built.
func (m *Maintainer) Step(ctx context.Context) (done bool, err error) {
	if err := m.reconcileIndexes(); err != nil {
		return false, err
	}
	m.repeatOutdatedBackfills()
	if m.corrupt.Swap(false) {
		if err := m.resetIndexes(); err != nil {
			m.corrupt.Store(true)
			return false, err
		}
	}
	if done, err = m.buildNextBucket(ctx); err != nil || !done {
		return false, err
	}
	return true, m.maybeCollectGarbage(ctx)
}

// repeatOutdatedBackfills starts the backfill of each index that may lack the entries of unreadable values.
func (m *Maintainer) repeatOutdatedBackfills() {
	top := m.Topology()
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range m.states {
		if x := &m.states[i]; !x.HasUnreadable {
			x.WasBuilt = x.isBuilt(top.Buckets)
			x.BuiltBuckets = 0
			x.HasUnreadable = true
		}
	}
}

// diffIndexes compares the local indexes with the topology. It returns the indexes to maintain and
// those to drop. Only the Run goroutine may call it.
func (m *Maintainer) diffIndexes() (next, removed []indexState, changed bool) {
	top := m.Topology()
	for _, x := range m.states {
		exists := slices.ContainsFunc(top.Indexes, func(o topology.Index) bool { return o.Number == x.Number })
		if exists || x.Number > top.LastIndexNumber { // The topology may be older than the state file
			next = append(next, x)
		} else {
			removed = append(removed, x)
		}
	}
	for _, x := range top.Indexes {
		if !slices.ContainsFunc(next, func(o indexState) bool { return o.Number == x.Number }) {
			next = append(next, indexState{Index: x})
		}
	}
	return next, removed, len(next) != len(m.states) || len(removed) > 0
}

// reconcileIndexes adds and drops local indexes to match the topology.
func (m *Maintainer) reconcileIndexes() error {
	next, removed, changed := m.diffIndexes()
	if !changed {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	slices.SortFunc(next, func(a, b indexState) int { return int(a.Number) - int(b.Number) })
	m.timePerBucket = 0
	if len(removed) == 0 {
		m.states = next
		m.installIndexer(next)
		return nil
	}
	if err := m.dropIndexes(removed, next); err != nil { // They remain in states, so the next step retries
		return fmt.Errorf("drop an index: %w", err)
	}
	m.states = next
	if len(next) == 0 {
		m.gc = gcState{}
	}
	return m.saveStateLocked(true /* running */)
}

// dropIndexes deletes the entries of the selected indexes, and keeps indexing the remaining ones.
// It first persists that they are unbuilt, in case of a crash. The caller must hold m.mu.
func (m *Maintainer) dropIndexes(selected, remaining []indexState) error {
	for i := range m.states {
		if slices.ContainsFunc(selected, func(x indexState) bool { return x.Number == m.states[i].Number }) {
			m.states[i].markUnbuilt()
		}
	}
	if err := m.saveStateLocked(true /* running */); err != nil {
		return err
	}
	m.installIndexer(remaining)
	for _, x := range selected {
		if err := m.Engine.DropIndex(x.Number); err != nil {
			return err
		}
	}
	return nil
}

// resetIndexes deletes the entries of all indexes, so that they are rebuilt.
func (m *Maintainer) resetIndexes() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Log.Warn("found corrupt index entries; rebuilding all indexes",
		"hint", "check the disk; 'unkai index list' shows the progress")
	m.timePerBucket = 0
	err := m.dropIndexes(m.states, nil)
	m.installIndexer(m.states)
	if err != nil {
		return fmt.Errorf("drop corrupt indexes: %w", err)
	}
	return nil
}

func (m *Maintainer) saveState() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.saveStateLocked(true /* running */)
}

// saveStateLocked writes the state file. running is false only at a graceful shutdown.
func (m *Maintainer) saveStateLocked(running bool) error {
	b, err := json.Marshal(savedState{Indexes: m.states, Running: running && m.RelaxedSync, GC: m.gc})
	if err == nil {
		err = m.StateFile.Save(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the index build state: %w", err)
	}
	m.gcUnsaved = false
	return nil
}

// IsBuilt reports whether an index covers all records on this node.
func (m *Maintainer) IsBuilt(number uint32) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.IndexFunc(m.states, func(x indexState) bool { return x.Number == number })
	return i >= 0 && m.states[i].isBuilt(m.Topology().Buckets)
}

// Candidates iterates over index entries. A corrupt entry triggers a rebuild of all indexes.
func (m *Maintainer) Candidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		for c, err := range m.Engine.ScanCandidates(from, last) {
			if errors.Is(err, store.ErrCorrupt) {
				m.corrupt.Store(true)
				m.NotifyChange()
			}
			if !yield(c, err) {
				return
			}
		}
	}
}

// Report describes the state of a node's indexes.
type Report struct {
	Epoch   kv.Epoch   `json:"epoch"`
	Indexes []Progress `json:"indexes"`
	// LastError is why maintenance is stalled, or empty.
	LastError string `json:"why,omitempty"`
}

// Progress is the build progress of one index on one node.
type Progress struct {
	Number       uint32  `json:"number"`
	FractionDone float64 `json:"done"` // from 0 to 1
	// SecondsLeft estimates the remaining build time. It is 0 if unknown.
	SecondsLeft float64 `json:"left"`
	// Unreadable counts the values that the index could not read since this node started.
	Unreadable int64 `json:"unreadable,omitempty"`
}

// UnreadableValues returns how many values under an index this node could not read since it started.
func (m *Maintainer) UnreadableValues() int64 { return m.unreadable.Load() }

// Report returns the build progress of this node's indexes.
func (m *Maintainer) Report() Report {
	top := m.Topology()
	m.mu.Lock()
	defer m.mu.Unlock()
	out := Report{Epoch: top.Epoch, LastError: m.lastError}
	for _, x := range m.states {
		if x.WasBuilt {
			x.BuiltBuckets = top.Buckets
		}
		out.Indexes = append(out.Indexes, Progress{
			Number:       x.Number,
			FractionDone: float64(x.BuiltBuckets) / float64(top.Buckets),
			SecondsLeft:  m.timePerBucket.Seconds() * float64(top.Buckets-x.BuiltBuckets),
			Unreadable:   m.active.unreadableCounter(x.Number).Load(),
		})
	}
	return out
}

// buildNextBucket adds the next bucket to the indexes that lack it. It reports done if none does.
func (m *Maintainer) buildNextBucket(ctx context.Context) (done bool, err error) {
	top := m.Topology()
	m.mu.Lock()
	b := top.Buckets
	for _, x := range m.states {
		b = min(b, x.BuiltBuckets)
	}
	m.mu.Unlock()
	if b == top.Buckets {
		return true, nil
	}
	start := time.Now()
	if err := m.backfillBucket(ctx, &top.View, kv.Bucket(b)); err != nil {
		return false, fmt.Errorf("bucket %d: %w", b, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed := time.Since(start)
	m.timePerBucket = (cmp.Or(m.timePerBucket, elapsed)*(averageWindow-1) + elapsed) / averageWindow
	built := false
	for i := range m.states { // Only this goroutine modifies states
		if x := &m.states[i]; x.BuiltBuckets == b {
			x.BuiltBuckets++
			built = built || x.BuiltBuckets == top.Buckets
		}
	}
	if built {
		return false, m.saveStateLocked(true /* running */)
	}
	return false, nil
}

// backfillBucket indexes a bucket's existing records, slice by slice, throttled like a transfer.
func (m *Maintainer) backfillBucket(ctx context.Context, top *topology.View, b kv.Bucket) error {
	for r, bytes := range m.bucketSlices(top, b) {
		if err := m.Engine.BackfillTerms(b, r); err != nil {
			return err
		}
		if err := m.throttleBuild(ctx, bytes); err != nil {
			return err
		}
	}
	return nil
}

// fullScanBytes estimates the bytes that a scan of all records reads, with 100 bytes of overhead each.
func fullScanBytes(s *store.Stats) int64 { return s.Bytes + 100*(s.Items+s.Tombstones) }

// bucketSlices yields the hash ranges in which a bucket is scanned, each with its estimated size.
func (m *Maintainer) bucketSlices(top *topology.View, b kv.Bucket) iter.Seq2[store.HashRange, int] {
	return func(yield func(store.HashRange, int) bool) {
		s := m.Engine.Stats()
		bytes := fullScanBytes(&s) / int64(top.Buckets)
		count := uint64(min(max(1, bytes/sliceBytes), 1<<16))
		space := top.Space()
		first, last := space.FirstHash(b), space.LastHash(b)
		width := (last-first)/count + 1
		for at := first; ; at += width {
			r := store.HashRange{First: at, Last: min(last, at+width-1)}
			if r.Last < at { // The sum has overflowed
				r.Last = last
			}
			if !yield(r, int(bytes/int64(count))) || r.Last == last {
				return
			}
		}
	}
}

// throttleBuild waits for both the job throttle and the throttle that protects client latency.
func (m *Maintainer) throttleBuild(ctx context.Context, bytes int) error {
	err := m.throttle.Wait(ctx, bytes, func() (int64, error) { return m.Topology().Throttle, nil })
	if err != nil {
		return err
	}
	return m.WaitForThrottle(ctx, bytes)
}
