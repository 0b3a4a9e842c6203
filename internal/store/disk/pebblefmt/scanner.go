package pebblefmt

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Version is one stored version of a key. Its bytes stay valid.
type Version struct {
	Key []byte
	// SeqNum orders the versions of a key. A compaction into the last level sets it to 0.
	SeqNum uint64

	kind  pebble.InternalKeyKind
	value []byte
	table *tableReader // Set if value is a blob handle
}

// ValueLen returns the length of the value, even if it is unreadable.
func (v *Version) ValueLen() int {
	if v.table != nil {
		return int(decodeBlobHandle(v.value).length)
	}
	return len(v.value)
}

// compareVersions orders by key, and the versions of a key from newest to oldest.
func compareVersions(a, b *Version) int {
	return cmp.Or(bytes.Compare(a.Key, b.Key), cmp.Compare(b.SeqNum, a.SeqNum))
}

// Loss describes the unreadable parts of an SSTable.
type Loss struct {
	File string
	Err  error
	// First and Last enclose the lost keys. Nil means that a bound is unknown.
	First, Last []byte
}

// rangeDeletion hides the older versions of the keys from start to just before end.
type rangeDeletion struct {
	start, end []byte
	seqNum     uint64
	table      *tableReader // Nil for a WAL
}

// ScanConfig selects the files that a Scanner reads.
type ScanConfig struct {
	FS       vfs.FS
	Dir      string
	Files    Files
	Manifest *Manifest
	WALs     []Log
	// ReadUnlisted adds the SSTables and blob files that the manifest does not mention.
	ReadUnlisted bool
}

// Scanner reads all keys of a closed database in order, and continues after any damage. It holds
// the WALs, the block offsets of each file and one block of each file in memory.
//
// It merges the WALs and the SSTables as Pebble would. Each of them is a sorted run, and a heap yields the
// versions of each key from newest to oldest. A deletion hides the older ones.
type Scanner struct {
	cfg       ScanConfig
	files     fileCache
	losses    map[*tableReader]*Loss
	blobs     map[uint64]*blobFile // By file number
	runs      runHeap
	deletions []rangeDeletion // Sorted by start; not reached yet
	active    []rangeDeletion // Those that cover the current key
	versions  []Version
}

// NewScanner reads the indexes of the SSTables. The caller must call Close.
func NewScanner(cfg ScanConfig) *Scanner {
	s := &Scanner{
		cfg:    cfg,
		files:  fileCache{cfg.FS, cfg.Dir, map[string]vfs.File{}},
		losses: map[*tableReader]*Loss{},
		blobs:  map[uint64]*blobFile{},
	}
	tables := maps.Clone(cfg.Manifest.Tables)
	for _, number := range cfg.Files.Tables {
		if cfg.ReadUnlisted && !cfg.Manifest.Mentions(number) {
			tables[number] = Table{File: number}
		}
	}
	for _, wal := range cfg.WALs {
		s.addRun(s.readWAL(wal, tables), nil)
	}
	for _, number := range slices.Sorted(maps.Keys(tables)) {
		t := &tableReader{Table: tables[number], files: &s.files, losses: s.losses, guesses: map[uint64]*blobGuess{}}
		s.deletions = append(s.deletions, t.open()...)
		s.addRun(t.readVersions(), t)
	}
	slices.SortFunc(s.deletions, func(a, b rangeDeletion) int { return bytes.Compare(a.start, b.start) })
	slices.SortFunc(s.runs, compareRuns) // A sorted slice is a heap
	return s
}

func (s *Scanner) addRun(versions []Version, t *tableReader) {
	if len(versions) > 0 {
		s.runs = append(s.runs, &run{versions, t})
	}
}

// readWAL returns the newest version of each key in a WAL. It adds ingested SSTables to tables.
func (s *Scanner) readWAL(wal Log, tables map[uint64]Table) (versions []Version) {
	for batch := range wal.Records() {
		header, _ := batchrepr.ReadHeader(batch)
		for r, seqNum := batchrepr.Read(batch), uint64(header.SeqNum); ; seqNum++ {
			kind, key, value, ok, _ := r.Next()
			if !ok {
				break
			}
			switch kind {
			case pebble.InternalKeyKindRangeDelete, pebble.InternalKeyKindExcise:
				s.deletions = append(s.deletions, rangeDeletion{key, value, seqNum, nil})
			case pebble.InternalKeyKindIngestSST:
				number, _ := binary.Uvarint(key)
				tables[number] = Table{File: number, MinSeqNum: seqNum}
			default:
				versions = append(versions, Version{Key: key, SeqNum: seqNum, kind: kind, value: value})
			}
		}
	}
	slices.SortFunc(versions, func(a, b Version) int { return compareVersions(&a, &b) })
	return slices.CompactFunc(versions, func(a, b Version) bool { return bytes.Equal(a.Key, b.Key) })
}

// Next returns the versions of the next key that no deletion hides, newest first. The slice is valid
// until the next call. It is empty at the end.
//
// An older version is not a substitute for an unreadable one. Next returns all versions because one whose
// SeqNum was reset may be the newest if obsolete files are read too. salvage.Reader chooses by their content.
func (s *Scanner) Next() []Version {
	s.versions = s.versions[:0]
	for len(s.versions) == 0 && len(s.runs) > 0 {
		key := s.runs[0].versions[0].Key
		deletedBelow := s.findRangeDeletion(key)
		for len(s.runs) > 0 && bytes.Equal(s.runs[0].versions[0].Key, key) {
			switch v := s.runs.popVersion(); {
			case v.SeqNum < deletedBelow:
			case v.kind == pebble.InternalKeyKindSet || v.kind == pebble.InternalKeyKindSetWithDelete:
				s.versions = append(s.versions, v)
			default: // A deletion of this key
				deletedBelow = v.SeqNum
			}
		}
	}
	return s.versions
}

// findRangeDeletion returns the sequence number of the newest range deletion that covers a key, or
// 0. The keys must ascend.
func (s *Scanner) findRangeDeletion(key []byte) (seqNum uint64) {
	for len(s.deletions) > 0 && bytes.Compare(s.deletions[0].start, key) <= 0 {
		s.active = append(s.active, s.deletions[0])
		s.deletions = s.deletions[1:]
	}
	s.active = slices.DeleteFunc(s.active, func(d rangeDeletion) bool { return bytes.Compare(d.end, key) <= 0 })
	for _, d := range s.active {
		if d.table == nil || d.table.containsKey(key) {
			seqNum = max(seqNum, d.seqNum)
		}
	}
	return seqNum
}

// blobGuess holds the blob files that have matched one reference of an SSTable.
type blobGuess struct {
	files    []uint64
	failures int // Values that none of files had
}

// searchInterval limits the cost of a lost blob file, because each search reads from every candidate file.
// After this many failures of one reference, ReadValue searches only once per searchInterval failures.
const searchInterval = 64

// ReadValue calls accept with a version's value, unless it is unreadable. Only the manifest tells
// which blob file has a value. If that lookup fails and ReadUnlisted is set, ReadValue offers the value at
// the same place in other files. accept must report whether that is a value of the key.
// Several files may hold a value of the key there, so the search continues after a match.
func (s *Scanner) ReadValue(v *Version, accept func(value []byte) bool) {
	if v.table == nil {
		accept(v.value)
		return
	}
	h := decodeBlobHandle(v.value)
	offer := func(number uint64) bool {
		if s.blobs[number] == nil {
			s.blobs[number] = openBlobFile(&s.files, number)
		}
		value, ok := s.blobs[number].readValue(h)
		return ok && accept(value)
	}
	isListed := h.reference < uint64(len(v.table.BlobIDs))
	if isListed {
		id := v.table.BlobIDs[h.reference]
		if offer(s.cfg.Manifest.Blobs[id].File) {
			return
		}
	}
	if !s.cfg.ReadUnlisted {
		return
	}
	if v.table.guesses[h.reference] == nil {
		v.table.guesses[h.reference] = new(blobGuess)
	}
	guess, found := v.table.guesses[h.reference], false
	for _, number := range guess.files {
		found = offer(number) || found
	}
	if found {
		return
	}
	guess.failures++
	if guess.failures > searchInterval && guess.failures%searchInterval != 0 {
		return
	}
	// If the manifest has named the value's file, search only the files that it does not know, such as the output of a
	// rewrite whose edit is lost. Otherwise any file may have the value.
	for _, number := range s.cfg.Files.Blobs {
		if (!isListed || !s.cfg.Manifest.Mentions(number)) && offer(number) {
			guess.files = append(guess.files, number)
		}
	}
}

// Losses returns what was unreadable in the SSTables, at least up to the last key of Next.
func (s *Scanner) Losses() (losses []Loss) {
	for _, loss := range s.losses {
		losses = append(losses, *loss)
	}
	slices.SortFunc(losses, func(a, b Loss) int { return cmp.Compare(a.File, b.File) })
	return losses
}

// Close closes the files.
func (s *Scanner) Close() { s.files.closeFiles(0) }

// run is a sorted source of versions. It is never empty.
type run struct {
	versions []Version
	table    *tableReader // Supplies further versions; nil for a WAL
}

func compareRuns(a, b *run) int { return compareVersions(&a.versions[0], &b.versions[0]) }

// runHeap is a min-heap of runs.
type runHeap []*run

// popVersion removes the lowest version of all runs, and restores the heap order.
func (h *runHeap) popVersion() Version {
	runs := *h
	first := runs[0]
	v := first.versions[0]
	first.versions = first.versions[1:]
	if len(first.versions) == 0 && first.table != nil {
		first.versions = first.table.readVersions()
	}
	if len(first.versions) == 0 {
		runs[0] = runs[len(runs)-1]
		runs = runs[:len(runs)-1]
		*h = runs
	}
	for i, child := 0, 1; child < len(runs); i, child = child, 2*child+1 {
		if child+1 < len(runs) && compareRuns(runs[child+1], runs[child]) < 0 {
			child++
		}
		if compareRuns(runs[i], runs[child]) <= 0 {
			break
		}
		runs[i], runs[child] = runs[child], runs[i]
	}
	return v
}
