package backup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"unkai/internal/core/kv"
)

// This file downloads a full part. That is needed for a new backup, for files that an update cannot build on, and
// for a part with Gaps. The backup may hold the last copy of the keys in a [Gap], so the new file takes them over
// from the existing ones.

var (
	// errHasGaps abandons a change file, because only a full part can record a Gap.
	errHasGaps = errors.New("the part has gaps")
	// errKeepFiles abandons a file that could not take over all earlier data.
	errKeepFiles = errors.New("the part's earlier files are corrupt")
)

// rewritePart replaces a part's files by one file that has the readable keys from the cluster, and the keys of the
// Gaps from the existing files. It keeps corrupt files instead if they may hold keys of a Gap.
func (u *Updater) rewritePart(ctx context.Context, part int, existing []manifestEntry) error {
	p := &partWriter{dir: u.Dir, part: part, existing: existing, progress: partProgress{updater: u}}
	p.settled = map[uint64]struct{}{}
	f, err := u.writeFile(fileName{part: part, update: u.Dir.Manifest.Update}, func(out *Writer) error {
		p.out = out
		p.inspectExisting()
		if err := out.WriteRange(partRange(part, u.Parts)); err != nil {
			return err
		}
		// The backup may have the only current version of a key in a suspect or lost bucket, so its
		// version takes precedence over the cluster's.
		if err := p.copyEarlierKeys(gapRanges(u.dataLossOf(part))); err != nil {
			return err
		}
		if err := u.FetchPart(ctx, Request{Part: part, Prefix: u.Prefix}, p); err != nil {
			return err
		}
		if err := p.copyEarlierKeys(gapRanges(p.gaps)); err != nil {
			return err
		}
		return p.writeGaps()
	})
	if err != nil && !errors.Is(err, errKeepFiles) {
		return err
	}
	for i := range p.gaps {
		u.Gaps.Add(&p.gaps[i])
	}
	u.hasGaps[part] = len(p.gaps) > 0
	isReplaced := err == nil
	if isReplaced {
		u.stagePart(part, []manifestEntry{f})
		p.counts.Removed = max(0, p.counts.Previous-p.counts.Total)
		u.counts[part] = p.counts
	} else {
		u.stagePart(part, nil)
		u.counts[part] = KeyCounts{Previous: p.counts.Previous, Total: p.counts.Previous}
	}
	u.manifestMu.Lock()
	defer u.manifestMu.Unlock()
	if isReplaced {
		u.Repaired = append(u.Repaired, p.problems...)
	} else {
		u.Unrepaired = append(u.Unrepaired, p.problems...)
	}
	return nil
}

// partWriter is the Sink of rewritePart.
type partWriter struct {
	dir      *Directory
	part     int
	existing []manifestEntry
	out      *Writer
	progress partProgress
	counts   KeyCounts

	problems   []Problem // of the existing files
	neverSaved []Gap     // gaps of the existing files that have no earlier data

	gaps []Gap
	// copiedGaps is len(gaps) when preferEarlierKeys last copied, so that it copies each Gap only once.
	copiedGaps int
	// settled has the hashes whose keys are in the new file, from the first Gap on. The keys of a hash come from
	// the cluster or from the existing files, so that a group has one of its real states.
	settled map[uint64]struct{}
	// accepted is the last key from the cluster that was written. Further keys with its hash follow it.
	accepted *kv.Listed
}

// inspectExisting counts the keys of the existing files, and records their problems and Gaps.
func (p *partWriter) inspectExisting() {
	if len(p.existing) == 0 {
		return
	}
	it := p.dir.newPartIterator(p.part, p.existing)
	it.OnGap = func(g *Gap) {
		if !g.HasEarlierData {
			p.neverSaved = append(p.neverSaved, *g)
		}
	}
	for range it.keys() {
		p.counts.Previous++
	}
	p.problems = it.corruption.Problems
}

func (p *partWriter) WriteGap(g *Gap) error {
	p.gaps = append(p.gaps, *g)
	// WriteKey settles no hashes before the first Gap. If the Gap starts at the hash of the last key, copyEarlierKeys
	// would otherwise write that key a second time.
	if p.accepted != nil {
		p.settled[p.accepted.Hash] = struct{}{}
	}
	return nil
}

func (p *partWriter) WriteKey(k *kv.Listed) error {
	p.progress.addKey(k)
	if err := p.preferEarlierKeys(k.Hash); err != nil {
		return err
	}
	continuesHash := p.accepted != nil && p.accepted.Hash == k.Hash
	if _, isSettled := p.settled[k.Hash]; isSettled && !continuesHash {
		return nil
	}
	p.accepted = k
	p.counts.Total++
	p.counts.Changed++
	if len(p.gaps) > 0 { // A Gap arrives before the keys within it, so the keys before the first Gap need no entry
		p.settled[k.Hash] = struct{}{}
	}
	return p.out.WriteKey(k)
}

// preferEarlierKeys copies the earlier keys of the last Gap, if that is unavailable and includes the hash of a key
// from the cluster. Such a key comes from too few replicas, so the backup may have a newer value.
func (p *partWriter) preferEarlierKeys(hash uint64) error {
	if len(p.gaps) == p.copiedGaps {
		return nil
	}
	last := p.gaps[len(p.gaps)-1:]
	ranges := gapRanges(last)
	if last[0].Cause != GapUnavailable || !ranges.Contains(hash) {
		return nil
	}
	p.copiedGaps = len(p.gaps)
	return p.copyEarlierKeys(ranges)
}

// copyEarlierKeys copies the keys in ranges from the existing files, except those with a settled hash.
func (p *partWriter) copyEarlierKeys(ranges Ranges) error {
	if len(ranges) == 0 || len(p.existing) == 0 {
		return nil
	}
	it := p.dir.newPartIterator(p.part, p.existing)
	it.OnGap = func(*Gap) {}
	var copied []uint64
	for k := range it.keys() {
		if _, isSettled := p.settled[k.Hash]; isSettled || !ranges.Contains(k.Hash) {
			continue
		}
		copied = append(copied, k.Hash)
		p.counts.Total++
		if err := p.out.WriteKey(k); err != nil {
			return err
		}
	}
	if len(it.corruption.Problems) > 0 { // The files may have become corrupt since inspectExisting
		p.problems = it.corruption.Problems
	}
	for _, hash := range copied {
		p.settled[hash] = struct{}{}
	}
	return nil
}

// writeGaps records the Gaps, and whether the file has earlier data for each.
func (p *partWriter) writeGaps() error {
	isCorrupt := len(p.problems) > 0
	// A restore may get more from the files, with AllowStale or after a read error has passed.
	if len(p.gaps) > 0 && isCorrupt && slices.ContainsFunc(p.existing, p.dir.mayHaveData) {
		return errKeepFiles
	}
	neverSaved := gapRanges(p.neverSaved)
	for i := range p.gaps {
		g := &p.gaps[i]
		g.HasEarlierData = len(p.existing) > 0 && !isCorrupt && !neverSaved.overlaps(g.Range())
		if err := p.out.WriteGap(g); err != nil {
			return err
		}
	}
	return nil
}

// mayHaveData returns false for a missing or empty file.
func (d *Directory) mayHaveData(f manifestEntry) bool {
	info, err := os.Stat(d.pathOf(f.Name))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return info.Size() > 0
}
