package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/base/wait"
)

// An update that finds a [Loss] pins the earlier backup before it commits. That backup becomes a snapshot with a mark,
// and no update deletes it until an operator releases it. A single backup keeps its pinned snapshots in its own
// directory. The commands and the manual call a pinned backup "held".

const (
	pinnedName   = "held"
	releasedName = "released" // It overrides pinnedName

	// MaxPinned limits the pinned snapshots of a cluster, which could otherwise fill the disk.
	MaxPinned = 32
)

// ErrTooManyPins ends an update that needs a further pin. Only an operator may give one up.
var ErrTooManyPins = fmt.Errorf("%d backups are already held", MaxPinned)

// startLossCounters prepares the comparisons of an update. Besides the backup that the update replaces, it compares the
// newest snapshot of a series if that differs, because "current" may be incomplete or may have been deleted.
func (u *Updater) startLossCounters() {
	if !u.PinsBeforeLoss {
		return
	}
	// replaced is the backup as it was before this update. startUpdate has already raised the update number.
	replaced := &Directory{path: u.Dir.path, Manifest: u.Dir.Manifest}
	m := &replaced.Manifest
	m.Update, m.Files, m.Staged = m.Update-1, slices.Clone(m.Files), nil
	u.lossCounters = append(u.lossCounters, newLossCounter(replaced, u.Settings))
	for _, x := range slices.Backward(u.Dir.saved) {
		if !x.Manifest.hasSameSource(m) || x.Manifest.Parts != m.Parts {
			continue
		}
		if !x.Manifest.hasSameUpdate(m) {
			saved := &Directory{path: x.Path, Manifest: x.Manifest}
			u.lossCounters = append(u.lossCounters, newLossCounter(saved, u.Settings))
		}
		return
	}
}

// recountLosses compares all parts again, with the flushes of the current Settings.
func (u *Updater) recountLosses() {
	for i, c := range u.lossCounters {
		u.lossCounters[i] = newLossCounter(c.earlier, u.Settings)
	}
	wait.ForEachIndex(u.Parts, u.Workers, u.countLosses)
}

// pinBeforeLosses pins each earlier backup whose keys the update has found lost. It returns the Shrinkage for the new
// manifest: the vanished keys of each KeyClass that are still too few to be a loss. The next update adds to those
// counts, so that it notices a delete that spans several updates.
func (u *Updater) pinBeforeLosses() (carried []Shrinkage, _ error) {
	for _, c := range u.lossCounters {
		var losses []*Loss
		losses, carried = c.judge() // With two counters, the snapshot's has the longer history
		if len(losses) == 0 {
			continue
		}
		u.Losses = losses
		for _, d := range append(u.findStartsOfLosses(losses), c.earlier) {
			if err := u.Dir.snapshots().pin(d); err != nil {
				return nil, err
			}
		}
	}
	return carried, nil
}

// findStartsOfLosses returns the snapshots that have the keys of the losses that span several updates. For each such
// loss, it walks back to the last snapshot in which the class had not shrunk yet, or else to the oldest one. The search
// ends at a pinned snapshot, which may be much older than the others.
func (u *Updater) findStartsOfLosses(losses []*Loss) (starts []*Directory) {
	for _, l := range losses {
		var start *Directory
		shrinkage := l.EarlierShrinkage
		for _, x := range slices.Backward(u.Dir.saved) {
			if !x.Manifest.hasSameSource(&u.Dir.Manifest) {
				continue
			}
			if shrinkage == 0 || x.IsPinned {
				break
			}
			start, shrinkage = &Directory{path: x.Path, Manifest: x.Manifest}, x.Manifest.shrinkageOf(l.KeyClass)
		}
		if start != nil {
			starts = append(starts, start)
		}
	}
	return starts
}

// snapshots returns the Series that has the directory's snapshots. The directory must be open for writing.
func (d *Directory) snapshots() *Series {
	if d.series != nil {
		return d.series
	}
	return &Series{path: d.path}
}

// pin marks the snapshot of a backup, and creates it if necessary.
func (s *Series) pin(d *Directory) error {
	all, err := ListSnapshots(s.path)
	if err != nil {
		return err
	}
	isOtherPin := func(x Snapshot) bool {
		return x.IsPinned && x.Manifest.Cluster == d.Manifest.Cluster && !x.Manifest.hasSameUpdate(&d.Manifest)
	}
	if sliceutil.Count(all, isOtherPin) >= MaxPinned {
		return ErrTooManyPins
	}
	_, err = s.saveSnapshot(d, true /* isPinned */)
	return err
}

// PruneReleased deletes the released snapshots of a single backup.
func (d *Directory) PruneReleased() (PruneResult, error) {
	all, err := ListSnapshots(d.path)
	if err != nil {
		return PruneResult{}, err
	}
	return d.snapshots().prune(all, func(i int) bool { return exists(all[i].Path, releasedName) })
}

// addMark durably creates an empty file in a snapshot.
func addMark(snapshot, name string) error {
	if err := os.WriteFile(filepath.Join(snapshot, name), nil, 0o600); err != nil {
		return err
	}
	return syncDir(snapshot)
}

// Release ends the pin of the snapshot with the given name in a directory. Later updates delete it in its turn.
func Release(dir, name string) error {
	all, err := ListSnapshots(dir)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(x Snapshot) bool { return filepath.Base(x.Path) == name })
	switch {
	case i < 0:
		return fmt.Errorf("%s has no backup named %q; --list shows the names", dir, name)
	case !all[i].IsPinned && !exists(all[i].Path, releasedName):
		return fmt.Errorf("%s is not held; --list shows the backups that are", all[i].Path)
	}
	return addMark(all[i].Path, releasedName)
}
