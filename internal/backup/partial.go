package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"

	"unkai"
)

// A gap is a range of hashes whose keys the cluster cannot supply. The backup may hold their last
// copy, so an update copies them from the part's existing files into the new one.
//
// A part is one range of hashes of a backup, and a run is one update of all parts. The buckets that 'unkai
// recover' has left suspect or lost also count as gaps, because they may lack keys.

var (
	// errHasGaps abandons a file that would replace earlier data with a gap.
	errHasGaps = errors.New("the part has gaps")
	// errKeepFiles abandons a file that could not take over all earlier data.
	errKeepFiles = errors.New("the part's earlier files are corrupt")
)

// updatePartWithGaps replaces a part's files by one file that has the readable keys from the cluster,
// and the keys of the gaps from the existing files. The file has no digests, so the next run reads
// the full part.
//
// updatePart calls it after a normal update has returned errHasGaps. If replaced is false, the part keeps its
// existing files.
func (u *Updater) updatePartWithGaps(ctx context.Context, part int, existing []manifestEntry) (replaced bool, err error) {
	p := &partialWriter{dir: u.Dir, part: part, existing: existing, copied: map[string]struct{}{}, countKey: u.countKey}
	f, err := u.writeFile(fileName{part: part, run: u.Dir.Manifest.Run}, func(out *Writer) error {
		p.out = out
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
		// p.gaps now holds the ranges that FetchPart skipped. It also holds the suspect and lost buckets, whose
		// keys are already in p.copied.
		if err := p.copyEarlierKeys(gapRanges(p.gaps)); err != nil {
			return err
		}
		return p.writeGaps()
	})
	switch {
	case err == nil:
		u.commitPart(part, []manifestEntry{f}, existing)
	case !errors.Is(err, errKeepFiles):
		return false, err
	}
	for i := range p.gaps {
		u.Gaps.Add(&p.gaps[i])
	}
	u.hasGaps[part] = len(p.gaps) > 0
	return err == nil, nil
}

// partialWriter is the GapSink of updatePartWithGaps.
type partialWriter struct {
	dir      *Directory
	part     int
	existing []manifestEntry
	out      *Writer
	countKey func(*unkai.Listed)

	gaps       []Gap
	copied     map[string]struct{} // keys from the existing files
	neverSaved []Gap               // gaps of the existing files that have no earlier data
	corruption *CorruptionError    // of the existing files
}

func (p *partialWriter) WriteDigests(*Digests) error { return nil }

func (p *partialWriter) WriteRange(Range) error { return nil }

func (p *partialWriter) WriteGap(g *Gap) error {
	p.gaps = append(p.gaps, *g)
	return nil
}

func (p *partialWriter) WriteKey(k *unkai.Listed) error {
	p.countKey(k)
	if _, copied := p.copied[string(k.Key)]; copied {
		return nil
	}
	return p.out.WriteKey(k)
}

// copyEarlierKeys copies the keys in ranges from the existing files.
func (p *partialWriter) copyEarlierKeys(ranges Ranges) error {
	if len(ranges) == 0 {
		return nil
	}
	it := p.dir.newPartIterator(p.part, p.existing)
	defer func() { _ = it.Close() }() // only read
	it.OnGap = func(g *Gap) {
		if !g.HasEarlierData {
			p.neverSaved = append(p.neverSaved, *g)
		}
	}
	for {
		k, err := it.Next()
		if errors.Is(err, io.EOF) || errors.As(err, &p.corruption) {
			return nil
		}
		if err != nil {
			return err
		}
		if _, copied := p.copied[string(k.Key)]; copied || !ranges.Contains(k.Hash) {
			continue
		}
		p.copied[string(k.Key)] = struct{}{}
		if err := p.out.WriteKey(k); err != nil {
			return err
		}
	}
}

// writeGaps records the gaps, and whether the file has earlier data for each.
func (p *partialWriter) writeGaps() error {
	// A restore may get more from the files, with AllowStale or after a read error has passed.
	if p.corruption != nil && slices.ContainsFunc(p.existing, p.dir.mayHaveData) {
		return errKeepFiles
	}
	neverSaved := gapRanges(p.neverSaved)
	for i := range p.gaps {
		g := &p.gaps[i]
		g.HasEarlierData = p.corruption == nil && !neverSaved.overlaps(g.Range())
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
