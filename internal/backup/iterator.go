package backup

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"

	"unkai/internal/core/kv"
)

// This file reads the keys of a backup directory; stream.go adds the input for a stream.

// Problem describes a corrupt, missing or misplaced file.
type Problem struct {
	File   string `json:"file"`
	Reason string `json:"why"`
}

func (p Problem) String() string { return p.File + ": " + p.Reason }

// CorruptionError replaces io.EOF after the last readable key of a corrupt backup.
type CorruptionError struct {
	Problems []Problem
	// SkippedFiles is the number of older files that were skipped; see Iterator.AllowStale.
	SkippedFiles int
}

func (e *CorruptionError) Error() string { return fmt.Sprint("the backup is corrupt: ", e.Problems) }

// Epochs bounds the topology epochs in which the keys of a backup were read. A bound is 0 if it is unknown. A stream
// has no last epoch, because its manifest precedes its keys.
type Epochs struct{ First, Last uint32 }

// maxProblems bounds the memory for an endless stream of garbage. Above the limit, addProblem drops problems
// and the iterator continues.
const maxProblems = 10_000

// Iterator reads the keys of a backup, each once. It continues after corruption.
// It reads each part's files from newest to oldest. A newer file replaces whole ranges of hashes and
// individual keys, which the iterator then skips in the older files.
type Iterator struct {
	Cluster string
	Prefix  []byte
	// StartedAt is when the last update that changed the backup started, in Unix milliseconds; 0 if unknown.
	StartedAt int64
	// TakenAt is StartedAt, unless that update was interrupted. It is then the start of the last complete update, or 0.
	TakenAt int64
	// KeysReadAt is the start of the last complete update, whose keys an update with Gaps keeps. Without one, it is
	// StartedAt.
	KeysReadAt int64
	Epochs     Epochs
	// Settings is nil for formats 1 and 2, and if no data matches the manifest.
	Settings *Settings
	// Interrupted reports that the last update did not finish.
	Interrupted bool
	// Ignored lists leftover files that are not part of the backup.
	Ignored []string
	// AllowStale reads a part's older files even if a newer change file is corrupt. They may hold
	// outdated values and deleted keys. It also reads a file whose start time suggests that it is from
	// another backup (errWrongTime).
	AllowStale bool
	// OnGap receives the Gaps of an incomplete backup. If it is nil, they count as corruption.
	OnGap func(*Gap)

	input       input
	readLock    *os.File // set by OpenIterator
	reusesKey   bool     // see Reader.reusesKey
	done, parts int
	corruption  CorruptionError

	reader      *Reader // of the current file, or nil
	fileCorrupt bool    // the current file had an error
	ranges      []Range // of the current file

	replacedRanges Ranges              // ranges that newer files of this part replace, sorted
	replacedKeys   map[string]struct{} // keys that this file or a newer one replaces individually
}

// input is a directory or a stream.
type input interface {
	// openNext returns the next file, or nil at the end.
	openNext(it *Iterator) *Reader
	// reportError records the first error of the current file.
	reportError(it *Iterator, err error)
	// finishFile is called at the end of the current file.
	finishFile(it *Iterator)
	io.Closer
}

// Progress returns the number of parts before the current one, and the number of all parts.
func (it *Iterator) Progress() (done, all int) { return it.done, it.parts }

// Close closes the current file, and lets updates delete the backup again.
func (it *Iterator) Close() error {
	err := it.input.Close()
	if it.readLock != nil {
		err = errors.Join(err, it.readLock.Close())
	}
	return err
}

// Next returns the next key, which the caller may keep. After the last key it returns io.EOF if
// the backup is intact, and a *CorruptionError otherwise.
func (it *Iterator) Next() (*kv.Listed, error) {
	for it.ensureOpen() {
		k, err := it.reader.Next()
		switch {
		case errors.Is(err, io.EOF):
			it.finishFile()
		case err != nil:
			it.markCorrupt(err)
			if !it.reader.skipToValidFrame() {
				it.finishFile()
			}
		case it.replacedRanges.Contains(k.Hash) || it.isReplaced(k.Key):
		default:
			// The ranges of a change file (after > 0) hide older values only if the whole file proves intact. With
			// AllowStale the older files are read even if it does not, so each key is remembered, to return it only
			// once. So is a key that an earlier release wrote outside of a range (IsChange).
			mayPrecedeStaleFile := it.AllowStale && parseName(it.reader.Header.Name).after > 0
			if it.reader.IsChange || mayPrecedeStaleFile {
				it.replacedKeys[string(k.Key)] = struct{}{}
			}
			if !it.reader.Deleted {
				return k, nil
			}
		}
	}
	if len(it.corruption.Problems) > 0 {
		return nil, &it.corruption
	}
	return nil, io.EOF
}

// ensureOpen opens the next file unless one is open. It returns false at the end.
func (it *Iterator) ensureOpen() bool {
	if it.reader != nil {
		return true
	}
	it.reader = it.input.openNext(it)
	if it.reader == nil {
		return false
	}
	it.reader.reusesKey = it.reusesKey
	it.reader.OnRange = func(r Range) error {
		it.ranges = append(it.ranges, r)
		return nil
	}
	it.reader.OnGap = func(g *Gap) error {
		if it.OnGap == nil {
			it.addProblem(fmt.Sprint("bucket ", g.Bucket), string(g.Cause))
		} else {
			it.OnGap(g)
		}
		return nil
	}
	return true
}

func (it *Iterator) markCorrupt(err error) {
	if !it.fileCorrupt {
		it.input.reportError(it, causeOf(err))
	}
	it.fileCorrupt = true
}

func (it *Iterator) finishFile() {
	it.input.finishFile(it)
	it.reader = nil
	it.ranges = nil
	it.fileCorrupt = false
}

func (it *Iterator) addProblem(file, reason string) {
	if len(it.corruption.Problems) < maxProblems {
		it.corruption.Problems = append(it.corruption.Problems, Problem{file, reason})
	}
}

func (it *Iterator) isReplaced(key []byte) bool {
	_, ok := it.replacedKeys[string(key)]
	return ok
}

// NewIterator starts reading the directory.
func (d *Directory) NewIterator() *Iterator {
	m := &d.Manifest
	it := &Iterator{
		Cluster:     m.Cluster,
		Prefix:      m.Prefix,
		StartedAt:   m.StartedAt,
		Settings:    m.Settings,
		Interrupted: m.Staged != nil || m.hasUnfinishedFiles(),
		Ignored:     d.ignored,
		input:       &directoryInput{dir: d, part: -1, remaining: m.Files},
		parts:       m.Parts,
	}
	it.TakenAt, it.KeysReadAt = m.StartedAt, m.StartedAt
	if !m.Complete {
		it.KeysReadAt = cmp.Or(m.LastCompleteAt, m.StartedAt)
	}
	it.Epochs.First = m.FirstEpoch
	if m.hasUnfinishedFiles() {
		it.TakenAt = m.LastCompleteAt
	} else {
		it.Epochs.Last = m.Settings.confirmedEpoch()
	}
	it.corruption.Problems = slices.Clone(d.problems)
	// From format 3 on, the header of at least one file must match the manifest.
	if m.Format >= storedFormat && d.countMatches(m, 1) == 0 {
		it.Settings = nil
		it.addProblem(manifestName, "no file matches it. If it is from another backup, remove it and "+mirrorName)
	}
	return it
}

func (d *Directory) newPartIterator(part int, files []manifestEntry) *Iterator {
	return &Iterator{input: &directoryInput{dir: d, part: part - 1, remaining: [][]manifestEntry{files}}}
}

// directoryInput opens the files that a manifest lists.
type directoryInput struct {
	dir       *Directory
	remaining [][]manifestEntry // files of the parts after the current one
	part      int
	files     []manifestEntry // of the current part, after the current file
	name      string          // of the current file
	file      *os.File
}

func (in *directoryInput) openNext(it *Iterator) *Reader {
	for len(in.files) > 0 || len(in.remaining) > 0 {
		if len(in.files) == 0 {
			in.startNextPart(it)
			continue
		}
		f := in.files[0]
		in.files, in.name = in.files[1:], f.Name
		if r := in.openFile(it, f); r != nil {
			r.Header.Name = f.Name // formats 1 and 2 lack it
			return r
		}
		it.finishFile()
	}
	return nil
}

// startNextPart moves to the files of the next part.
func (in *directoryInput) startNextPart(it *Iterator) {
	in.part++
	in.files = in.remaining[0]
	in.remaining = in.remaining[1:]
	it.done = in.part
	it.replacedRanges = nil
	it.replacedKeys = map[string]struct{}{}
	if len(in.files) == 0 {
		missing := missingPart(in.part)
		it.addProblem(missing.File, missing.Reason)
	}
}

func missingPart(part int) Problem {
	return Problem{File: fmt.Sprintf("part-%05d.*", part), Reason: errMissing.Error()}
}

// openFile returns nil if nothing in the file can be used.
func (in *directoryInput) openFile(it *Iterator, f manifestEntry) *Reader {
	if f.Problem == errWrongTime.Error() && it.AllowStale {
		it.addProblem(f.Name, "used although its time does not fit this backup")
	} else if f.Problem != "" {
		it.markCorrupt(errors.New(f.Problem))
		return nil
	}
	var err error
	if in.file, err = os.Open(in.dir.pathOf(f.Name)); err != nil {
		it.markCorrupt(err)
		return nil
	}
	m, frames := &in.dir.Manifest, &frameReader{r: bufio.NewReader(in.file)}
	h, err := frames.readHeader()
	if err != nil {
		it.markCorrupt(err)
		// The ID in the manifest proves that later frames belong to this file.
		r := frames.newPartReader(Header{ID: f.ID, Part: in.part, Parts: m.Parts})
		if f.ID != 0 && r.skipToValidFrame() {
			return r
		}
		return nil
	}
	if err := m.checkHeader(in.part, f, &h); err != nil {
		it.markCorrupt(err)
		return nil
	}
	return frames.newPartReader(h)
}

func (in *directoryInput) reportError(it *Iterator, err error) { it.addProblem(in.name, err.Error()) }

func (in *directoryInput) finishFile(it *Iterator) {
	if !it.fileCorrupt {
		in.checkEnd(it)
	}
	_ = in.Close() // only read
	switch {
	case !it.fileCorrupt:
		it.replacedRanges = mergeRanges(it.replacedRanges, it.ranges)
	case !it.AllowStale: // the lost changes may have replaced or deleted any older key
		for _, f := range in.files {
			if f.Problem != "" {
				it.addProblem(f.Name, f.Problem)
			} else if err := in.dir.verifyFile(in.part, f); err != nil {
				it.corruption.Problems = append(it.corruption.Problems, err.Problems...)
			} else {
				it.corruption.SkippedFiles++
			}
		}
		in.files = nil
	}
}

// checkEnd checks that nothing follows the footer. It also checks that a full part in format 1 or 2,
// which has no checksum over its frames, covers all its hashes.
func (in *directoryInput) checkEnd(it *Iterator) {
	if !it.reader.frames.isAtEnd() {
		it.addProblem(in.name, "has extra data after its end") // no key is lost
	}
	want, have := partRange(in.part, in.dir.Manifest.Parts), mergeRanges(nil, it.ranges)
	if it.reader.Header.ID == 0 && parseName(in.name).after == 0 && !slices.Contains(have, want) {
		it.markCorrupt(errors.New("does not contain the whole part"))
	}
}

func (in *directoryInput) Close() error {
	if in.file == nil {
		return nil
	}
	err := in.file.Close()
	in.file = nil
	return err
}

// verifyFile reads one file, and returns nil if it is intact.
func (d *Directory) verifyFile(part int, f manifestEntry) *CorruptionError {
	it := d.newPartIterator(part, []manifestEntry{f})
	it.OnGap = func(*Gap) {} // a gap is not damage to the file
	for {
		if _, err := it.Next(); err != nil {
			corruption, _ := errors.AsType[*CorruptionError](err) // nil for io.EOF
			return corruption
		}
	}
}

// mergeRanges merges two lists of ranges into one that is sorted and has no overlaps.
func mergeRanges(a, b []Range) (out []Range) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y Range) int { return cmp.Compare(x.First, y.First) })
	for _, r := range all {
		if n := len(out); n > 0 && (r.First <= out[n-1].Last || r.First == out[n-1].Last+1) {
			out[n-1].Last = max(out[n-1].Last, r.Last)
			continue
		}
		out = append(out, r)
	}
	return out
}

// keys yields the readable keys, and closes the Iterator. Any problems are in it.corruption afterwards.
func (it *Iterator) keys() iter.Seq[*kv.Listed] {
	return func(yield func(*kv.Listed) bool) {
		defer func() { _ = it.Close() }() // only read
		for k, err := it.Next(); err == nil; k, err = it.Next() {
			if !yield(k) {
				return
			}
		}
	}
}
