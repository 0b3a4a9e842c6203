package replica

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/store"
)

// A rebuild computes a bucket's Merkle tree and usage counters while writes continue:
//
//  1. It takes a snapshot. A write during that time may or may not be in the snapshot, so tree.duringSnapshot
//     records the latest version of its key.
//  2. It scans the snapshot, and uses those versions in place of the snapshot's.
//  3. It adds the later changes, which have accumulated in tree.afterSnapshot, and replaces the tree.
//
// A tree is shallow if its bucket has outgrown its leaves.

var errRebuildAborted = errors.New("the tree was invalidated during the scan")

const (
	// purgePollInterval is how often a rebuild checks whether the running purges have ended.
	// It is short because new purges are blocked during the wait.
	purgePollInterval = time.Millisecond
	// recordsPerCancelCheck is how often a scan checks its context.
	recordsPerCancelCheck = 1024
	// maxOmitted is the maximum number of corrupt records that tree.omitted tracks. If an
	// untracked record changes, the tree is wrong until the next rebuild or scrub.
	maxOmitted = 1024
)

// RebuildTree rebuilds a bucket's Merkle tree and usage counters from a snapshot while writes
// continue. It does nothing if a rebuild is already running.
func (ts *Trees) RebuildTree(ctx context.Context, b kv.Bucket) error {
	return ts.RebuildTreeToDepth(ctx, b, 0)
}

// RebuildTreeToDepth is like RebuildTree, but gives the tree at least minDepth levels. It skips the
// scan if minDepth is positive and the tree has that depth.
func (ts *Trees) RebuildTreeToDepth(ctx context.Context, b kv.Bucket, minDepth int) error {
	t := &ts.buckets[b]
	if minDepth > 0 && t.tryDeepen(ts.bucketBits(), minDepth) {
		return nil
	}
	if !t.rebuilding.CompareAndSwap(false, true) {
		return nil
	}
	defer t.rebuilding.Store(false)
	job, err := ts.scanForTree(ctx, b, minDepth)
	if err == nil && t.trackOmitted(job.omitted) {
		// A change during the first scan may have subtracted a record that the scan left out.
		// The tree now tracks those corrupt records, so such a change during the second scan aborts the rebuild.
		if job, err = ts.scanForTree(ctx, b, minDepth); err == nil {
			t.trackOmitted(job.omitted)
		}
	}
	ts.replica.markScanned(b, job.suspects)
	if err == nil {
		err = job.install()
	}
	if err != nil {
		t.mu.Lock()
		t.afterSnapshot = nil
		// A shallow tree is rebuilt in the background once repair has listed enough of its records (t.listed). Setting
		// the count to its limit therefore retries the rebuild of such a tree.
		t.listed = maxListedWhileShallow
		t.updateTracking()
		t.mu.Unlock()
		return fmt.Errorf("rebuild the Merkle tree of bucket %d: %w", b, err)
	}
	return nil
}

// scanForTree scans a snapshot of a bucket and returns a rebuild that is ready to install.
func (ts *Trees) scanForTree(ctx context.Context, b kv.Bucket, minDepth int) (*rebuild, error) {
	t, depth := &ts.buckets[b], ts.estimateDepth()
	ts.syncUsage()
	job := &rebuild{tree: t, omitted: hashSet{}}
	t.mu.Lock()
	job.generation = t.generation
	if t.built {
		depth = t.digests.TargetDepth()
	}
	if t.countsUsage {
		job.layout = t.usage.layout
	}
	t.mu.Unlock()
	job.digests = merkle.New(ts.bucketBits(), max(depth, minDepth, ts.minTreeDepth()))
	snapshot, err := ts.takeSnapshot(ctx, b, job)
	if err != nil {
		return job, err
	}
	records := ts.replica.scanned.countRecords(ScanForRebuild, snapshot.All())
	err = job.scanRecords(ctx, records)
	return job, errors.Join(err, snapshot.Close())
}

// trackOmitted replaces t.omitted and reports whether any of the hashes is new.
// t.omitted holds the key hashes of the corrupt records that the scan left out. A later change to one of those keys
// invalidates the tree, because it could subtract a version that the tree never included.
func (t *tree) trackOmitted(hashes hashSet) (hasNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for hash := range hashes {
		if _, ok := t.omitted[hash]; !ok {
			hasNew = true
		}
	}
	t.omitted = hashes
	t.updateTracking()
	return hasNew
}

// EnsureTree rebuilds a bucket's Merkle tree if it is not built, or if it has fewer than minDepth
// levels although its records warrant more.
func (ts *Trees) EnsureTree(ctx context.Context, b kv.Bucket, minDepth int) error {
	if t := ts.TreeInfo(b); t.Built && (!t.Shallow || t.Depth >= minDepth) {
		return nil
	}
	return ts.RebuildTree(ctx, b)
}

// rebuild is the state of one rebuild of a tree.
type rebuild struct {
	tree       *tree
	generation int          // tree.generation at the start
	layout     *usageLayout // Nil if the bucket's usage is not counted

	// changed has the latest versions of the keys that changed while the snapshot was taken. They
	// override the versions in the snapshot.
	changed map[string]keyVersion
	// startCounters is a copy of the bucket's counters from when the snapshot had been taken.
	startCounters []tally

	// The results of the scan. Most of them replace the fields of tree with the same names.
	digests        *merkle.Tree
	counters       []tally
	skippedCorrupt bool
	omitted        hashSet
	suspects       []hashedKey // The corrupt records whose keys are readable
}

// takeSnapshot returns a snapshot of a bucket. Later changes accumulate in tree.afterSnapshot.
func (ts *Trees) takeSnapshot(ctx context.Context, b kv.Bucket, job *rebuild) (store.Snapshot, error) {
	t := job.tree
	if err := t.beginSnapshot(ctx); err != nil {
		return nil, err
	}
	s, err := ts.replica.engine.Snapshot(b)
	ts.replica.WaitForInFlight() // Every write in the snapshot has now been reported to the tree
	t.mu.Lock()
	defer t.mu.Unlock()
	job.changed = t.duringSnapshot
	if job.layout != nil && t.usage.layout == job.layout {
		job.startCounters = t.usage.readCounters()
		job.counters = make([]tally, len(job.startCounters))
	} else {
		job.layout = nil
	}
	t.duringSnapshot = nil
	t.afterSnapshot = merkle.New(ts.bucketBits(), job.digests.Depth())
	t.blockPurges = false
	return s, err
}

// beginSnapshot blocks new purges, waits for running ones, and starts recording changes in
// t.duringSnapshot. A purge and a later write can reach the tree in reverse order, which would leave the wrong
// version there.
func (t *tree) beginSnapshot(ctx context.Context) error {
	for {
		t.mu.Lock()
		t.blockPurges = true
		if t.activePurges == 0 {
			t.duringSnapshot = map[string]keyVersion{}
			t.tracking = true
		}
		ready := t.duringSnapshot != nil
		t.mu.Unlock()
		if ready {
			return nil
		}
		if wait.Sleep(ctx, purgePollInterval) != nil {
			t.mu.Lock()
			t.blockPurges = false
			t.mu.Unlock()
			return ctx.Err()
		}
	}
}

// scanRecords computes the digests and the usage of the bucket at the time of the snapshot.
func (job *rebuild) scanRecords(ctx context.Context, snapshot iter.Seq2[store.Entry, error]) error {
	n := 0
	for e, err := range snapshot {
		n++
		if n%recordsPerCancelCheck == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, store.ErrCorrupt) {
			job.skippedCorrupt = true // Repair will find the record missing on this replica
			if len(job.omitted) < maxOmitted {
				job.omitted[e.Hash] = struct{}{}
			}
			if len(e.Key) > 0 && len(job.suspects) < maxCorrupt {
				job.suspects = append(job.suspects, hashedKey{e.Hash, slices.Clone(e.Key)})
			}
			continue
		}
		if err != nil {
			return err
		}
		if _, ok := job.changed[string(e.Key)]; ok {
			continue
		}
		v := keyVersion{hash: e.Hash, ballot: RecordVersion(&e.Record)}
		if job.layout != nil {
			v.slot, v.usage = job.layout.measureEntry(e.Key, &e.Record)
		}
		job.addVersion(v)
	}
	for _, v := range job.changed {
		job.addVersion(v)
	}
	return nil
}

func (job *rebuild) addVersion(v keyVersion) {
	job.digests.Update(v.hash, 0, v.ballot)
	if job.layout != nil {
		job.counters[v.slot].add(v.usage, 1)
	}
}

// install adds the changes since the snapshot to the result, and replaces the tree with it.
func (job *rebuild) install() error {
	t := job.tree
	t.mu.Lock()
	defer t.mu.Unlock()
	if job.generation != t.generation || t.afterSnapshot == nil {
		return errRebuildAborted
	}
	job.digests.Merge(t.afterSnapshot)
	wasWrong := t.built && t.digests.Root() != job.digests.Root()
	t.digests = *job.digests
	t.built = true
	t.afterSnapshot = nil
	t.skippedCorrupt = job.skippedCorrupt
	t.listed = 0
	t.updateTracking()
	wereCountersCorrect := job.installCounters()
	if wasWrong || !wereCountersCorrect {
		t.corrections.Add(1)
	}
	return nil
}

// installCounters adds the changes since the snapshot to the scanned usage, and replaces the bucket's counters. A
// later layout may have kept only some of the ledgers. It returns false if an exact counter was wrong.
func (job *rebuild) installCounters() (wereCorrect bool) {
	t := job.tree
	if job.layout == nil || !t.countsUsage || job.layout.stride != t.usage.layout.stride {
		return true
	}
	wereCorrect = true
	for slot, l := range job.layout.ledgers {
		current, scanned := l.counters[t.usage.index], job.counters[slot]
		scanned.add(current.tally, 1)
		scanned.add(job.startCounters[slot], -1)
		if current.isExact && scanned != current.tally {
			wereCorrect = false
		}
		t.usage.setCounter(l, scanned, true /* isExact */)
	}
	t.usage.updateCounted()
	return wereCorrect
}

// estimateDepth returns the tree depth for an average bucket of this node.
func (ts *Trees) estimateDepth() int {
	s := ts.replica.engine.Stats()
	localBuckets := int64(0)
	top := ts.replica.topology()
	for b := range top.Buckets {
		if ts.replica.isMember(top.Route(kv.Bucket(b))) {
			localBuckets++
		}
	}
	return merkle.DepthFor((s.Items + s.Tombstones) / max(localBuckets, 1))
}
