package disk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"unkai/internal/store"
)

// ingester holds the state for ingesting large sorted runs into Pebble as SSTables. Their bytes are
// then written once, instead of to the WAL, by a flush and by a compaction. Only the committer uses
// it, except for the atomic fields.
//
// The SSTables do not contain the record counts. Their count delta is first written to the WAL,
// with one of their keys. Ingestion is atomic, so the delta applies if that key exists. See
// docs/decisions/disk-engine.md.
type ingester struct {
	minTableBytes  int   // Minimum size of one SSTable
	minIngestBytes int   // Minimum total size of one ingestion
	targetFileSize int64 // Size of the SSTables that Pebble writes
	writerOptions  sstable.WriterOptions
	readerOptions  sstable.ReaderOptions
	lastFileNum    uint64 // Used to name the files
	sorted         []*sortedRun
	paths          []string
	buffers        sync.Pool // *[]byte

	countsProvisional bool // The stored counts include a delta that depends on an ingestion

	skipGroups int      // Number of commit groups left that must not ingest
	strayFiles []string // Files that were not ingested and could not be removed

	tooManyTables  atomic.Bool  // The store already has too many small SSTables
	extraTables    atomic.Int64 // Added to maxSmallTables; tests make it negative
	tablesIngested atomic.Int64
}

const (
	minIngestTableSize    = 128 << 10
	minIngestSize         = 512 << 10
	maxIngestTableSize    = 8 << 20
	tableWriteConcurrency = 4 // Concurrent writers overlap their waits for the disk

	// maxSmallTables is how many SSTables the store may have beyond those that its size requires.
	// Each one uses one of the 1,000 files that Pebble keeps open.
	maxSmallTables = 800

	// ingestBackoffGroups is the number of commit groups that skip ingestion after a failed
	// attempt. The cause usually persists, and each failure writes the data twice.
	ingestBackoffGroups = 64
)

// incomingPrefix starts the names of SSTables that Pebble has not ingested yet.
const incomingPrefix = "incoming-"

func isIncoming(name string) bool { return strings.HasPrefix(name, incomingPrefix) }

func (e *Engine) removeIncomingTables() error {
	names, err := e.fs.List(e.cfg.Dir)
	if err != nil {
		return fmt.Errorf("listing leftover SSTables: %w", err)
	}
	for _, n := range names {
		if isIncoming(n) {
			if err := e.fs.Remove(e.fs.PathJoin(e.cfg.Dir, n)); err != nil {
				return fmt.Errorf("removing a leftover SSTable: %w", err)
			}
		}
	}
	return nil
}

// removeStrayFiles removes files that were not ingested. A failed removal is retried when the store
// opens and before the next ingestion, which is skipped until the removal succeeds.
func (e *Engine) removeStrayFiles() {
	e.ingest.strayFiles = slices.DeleteFunc(e.ingest.strayFiles, func(path string) bool {
		err := e.guard.Remove(path)
		return err == nil || errors.Is(err, fs.ErrNotExist)
	})
}

// ingestRuns ingests those runs for which it is worthwhile. It returns the remaining runs and the
// counts of the ingested records, which are durable. before must be the counts of what Pebble
// holds.
func (e *Engine) ingestRuns(runs []*sortedRun, before counts) (rest []*sortedRun, delta counts, err error) {
	ing := &e.ingest
	size := 0
	for _, r := range runs {
		size += len(r.data)
	}
	// Under a weak sync policy, the WAL could lose writes that precede the SSTables, and the extra
	// fsyncs are costly.
	if size < ing.minIngestBytes || e.cfg.Sync != SyncAlways || ing.tooManyTables.Load() {
		return runs, delta, nil
	}
	// A deletion in a memtable may overlap the new SSTables. Pebble then orders them after that
	// memtable, and blocks indefinitely on a flush if the memtable queue is full.
	if e.db.Metrics().MemTable.Count >= maxMemTables {
		return runs, delta, nil
	}
	if ing.skipGroups > 0 {
		ing.skipGroups--
		return runs, delta, nil
	}
	ing.sorted = append(ing.sorted[:0], runs...) // Sort a copy: fail may read runs concurrently
	defer clear(ing.sorted)
	slices.SortFunc(ing.sorted, func(a, b *sortedRun) int { return bytes.Compare(a.firstKey(), b.firstKey()) })
	tables, rest, err := e.planTables(ing.sorted)
	if err != nil || len(tables) == 0 {
		return runs, delta, nil // A read error must not prevent the write
	}
	size, ing.paths = 0, ing.paths[:0]
	for _, table := range tables {
		ing.lastFileNum++
		ing.paths = append(ing.paths, e.fs.PathJoin(e.cfg.Dir, fmt.Sprintf("%s%d.sst", incomingPrefix, ing.lastFileNum)))
		for _, r := range table {
			delta.add(r.counts)
			size += len(r.data)
		}
	}
	if size < ing.minIngestBytes {
		return runs, counts{}, nil
	}
	if e.removeStrayFiles(); len(ing.strayFiles) > 0 { // Do not let stray files accumulate
		ing.skipGroups = ingestBackoffGroups
		return runs, counts{}, nil
	}
	e.space.recordWritten(int64(size))
	err = e.writeTables(tables, before, delta)
	if err == nil {
		if err = e.db.Ingest(context.Background(), ing.paths); err == nil && !e.hasFailed.Load() {
			ing.tablesIngested.Add(int64(len(tables)))
			return rest, delta, nil
		}
		// The cause may be unrelated unreadable data. If Pebble ingested the SSTables anyway, the
		// batch only writes the same records again.
		e.logWarning("failed to ingest SSTables; writing a batch instead", "err", err)
		err = nil
	}
	ing.skipGroups = ingestBackoffGroups
	ing.strayFiles = append(ing.strayFiles, ing.paths...)
	e.removeStrayFiles()
	switch {
	case e.hasFailed.Load():
		return nil, counts{}, store.ErrFailed
	case isDiskFull(err):
		e.logWarning("no disk space for an SSTable", "err", err, "hint", "free some disk space")
		e.space.requestSample()
	case err != nil: // The disk can no longer be trusted
		return nil, counts{}, fmt.Errorf("writing an SSTable: %w", err)
	}
	return runs, counts{}, nil
}

// planTables splits sorted runs into groups that each become one SSTable. Pebble holds no key
// within a group's bounds, so the SSTable goes straight to the lowest level and needs no flush.
// Runs that are too small for an SSTable, or that overlap existing records, are returned in rest.
func (e *Engine) planTables(sorted []*sortedRun) (tables [][]*sortedRun, rest []*sortedRun, err error) {
	ing := &e.ingest
	end := sorted[0].lastKey()
	for _, r := range sorted {
		if l := r.lastKey(); bytes.Compare(l, end) > 0 {
			end = l
		}
	}
	// Bound the iterator: many deleted or unreadable keys may follow the last run.
	it, err := e.db.NewIter(&pebble.IterOptions{
		LowerBound: sorted[0].firstKey(), UpperBound: append(slices.Clone(end), 0),
	})
	if err != nil {
		return nil, nil, err
	}
	from, size := 0, 0 // Start and size of the current group
	endTable := func(at int) {
		if size >= ing.minTableBytes {
			tables = append(tables, sorted[from:at])
		} else {
			rest = append(rest, sorted[from:at]...)
		}
		from, size = at, 0
	}
	valid := it.First()
	for at := 0; at < len(sorted); {
		n, last := overlappingPrefix(sorted[at:])
		// An existing key lies before these runs, so they must start a new SSTable.
		if valid && bytes.Compare(it.Key(), sorted[at].firstKey()) < 0 {
			endTable(at)
			valid = it.SeekGE(sorted[at].firstKey())
		}
		// Runs that overlap an existing key cannot be ingested.
		if valid && bytes.Compare(it.Key(), last) <= 0 {
			endTable(at)
			rest = append(rest, sorted[at:at+n]...)
			from = at + n
		} else {
			for _, r := range sorted[at : at+n] {
				size += len(r.data)
			}
			if size >= maxIngestTableSize {
				endTable(at + n)
			}
		}
		at += n
	}
	endTable(len(sorted))
	return tables, rest, errors.Join(it.Error(), it.Close())
}

// overlappingPrefix returns the number of leading runs whose key ranges overlap, and their highest
// key.
func overlappingPrefix(sorted []*sortedRun) (n int, last []byte) {
	last = sorted[0].lastKey()
	for n = 1; n < len(sorted) && bytes.Compare(sorted[n].firstKey(), last) < 0; n++ {
		if l := sorted[n].lastKey(); bytes.Compare(l, last) > 0 {
			last = l
		}
	}
	return n, last
}

// writeTables durably writes the SSTables and their provisional count delta.
func (e *Engine) writeTables(tables [][]*sortedRun, before, delta counts) error {
	ing := &e.ingest
	errs := make([]error, len(tables)+1)
	var entries []store.TermEntry
	for _, r := range slices.Concat(tables...) {
		entries = append(entries, r.found.entries...)
	}
	var wg sync.WaitGroup
	wg.Go(func() { errs[len(tables)] = e.writeProvisionalCounts(before, delta, tables[0][0].firstKey(), entries) })
	var next atomic.Int64
	for range min(len(tables), tableWriteConcurrency) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(tables)); i = next.Add(1) - 1 {
				errs[i] = e.writeTable(ing.paths[i], tables[i])
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && !isDiskFull(err) {
			return err // Takes precedence over a full disk
		}
	}
	return errors.Join(errs...)
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// writeProvisionalCounts durably records the count delta of an ingestion, and a key whose presence
// shows that the ingestion happened. It also writes the records' index entries, which match nothing
// until then.
func (e *Engine) writeProvisionalCounts(before, delta counts, key []byte, terms []store.TermEntry) error {
	b := e.db.NewBatch()
	e.ingest.countsProvisional = true
	e.countsBuf = appendProvisionalCounts(e.countsBuf[:0], before, delta, key)
	if err := b.Set(countsKey, e.countsBuf, nil); err != nil {
		return fmt.Errorf("writing record counts: %w", err)
	}
	if err := appendTerms(b, terms); err != nil {
		return err
	}
	return e.commitBatch(b)
}
