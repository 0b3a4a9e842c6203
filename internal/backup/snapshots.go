package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// This file lists the snapshots of a [Series], and finds the newest one for a command that was given the whole
// directory.

// Snapshot is a saved backup of a Series.
type Snapshot struct {
	Path     string
	Manifest Manifest
	IsPinned bool // See pins.go
}

// ListSnapshots returns the snapshots in a directory, oldest first. It omits those that Open rejects, and the
// incomplete ones that were never pinned. It does not verify their keys.
func ListSnapshots(path string) ([]Snapshot, error) {
	all, _, err := scanSnapshots(path)
	return all, err
}

// scanSnapshots is ListSnapshots, and also returns the paths of the snapshots that it omits.
func scanSnapshots(path string) (all []Snapshot, damaged []string, err error) {
	paths, err := listSnapshotPaths(path)
	if err != nil {
		return nil, nil, err
	}
	for _, dir := range paths {
		wasPinned, isReleased := exists(dir, pinnedName), exists(dir, releasedName)
		if d, err := Open(dir, false /* write */); err == nil && (d.Manifest.Complete || wasPinned) {
			all = append(all, Snapshot{Path: dir, Manifest: d.Manifest, IsPinned: wasPinned && !isReleased})
		} else {
			damaged = append(damaged, dir)
		}
	}
	sortSnapshots(all)
	return all, damaged, nil
}

// sortSnapshots sorts snapshots oldest first. It keeps those with the same Manifest.ID together, in the order of their
// update numbers, which no clock affects. It orders these groups by their last committed update.
//
// Releases up to 0.8.0 restarted the numbers with each ID, and left CommittedUpdate at 0. Groups that only those
// releases have written therefore come first, in the order of their last end times.
func sortSnapshots(all []Snapshot) {
	lastUpdates, lastEnds := map[uint64]int{}, map[uint64]int64{}
	for i := range all {
		m := &all[i].Manifest
		lastUpdates[m.ID] = max(lastUpdates[m.ID], m.CommittedUpdate)
		lastEnds[m.ID] = max(lastEnds[m.ID], m.EndedAt)
	}
	slices.SortFunc(all, func(x, y Snapshot) int {
		a, b := &x.Manifest, &y.Manifest
		return cmp.Or(
			cmp.Compare(lastUpdates[a.ID], lastUpdates[b.ID]), cmp.Compare(lastEnds[a.ID], lastEnds[b.ID]),
			cmp.Compare(a.ID, b.ID), cmp.Compare(a.Update, b.Update),
			cmp.Compare(a.EndedAt, b.EndedAt), strings.Compare(x.Path, y.Path))
	})
}

// ListSnapshotsForRestore is ListSnapshots for a command that uses the newest snapshot.
//
// It fails if the operator must choose. A damaged snapshot may be the newest. After the loss of a cluster, the
// newest snapshot may be that of its empty replacement.
func ListSnapshotsForRestore(path string) ([]Snapshot, error) {
	all, damaged, err := scanSnapshots(path)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	newest := &all[len(all)-1]
	if len(damaged) > 0 && !isOfLastUpdate(path, newest) {
		for _, dir := range slices.Backward(damaged) {
			if !isOlderSnapshot(dir, newest.Path) {
				return nil, fmt.Errorf(
					"the backup %s is damaged or unreadable, and may be the newest\nname that backup, or the intact one %s",
					dir, newest.Path)
			}
		}
	}
	var choices []Snapshot // The newest of each source, which is a cluster and a key prefix
	for _, x := range slices.Backward(all) {
		hasSameSource := func(other Snapshot) bool { return x.Manifest.hasSameSource(&other.Manifest) }
		if !slices.ContainsFunc(choices, hasSameSource) {
			choices = append(choices, x)
		}
	}
	if len(choices) == 1 {
		return all, nil
	}
	var list strings.Builder
	for _, x := range choices {
		fmt.Fprintf(&list, "\n%s (cluster %s)", x.Path, x.Manifest.Cluster)
	}
	return nil, fmt.Errorf("%s holds backups of several clusters or prefixes; name one, such as the newest of each:%s",
		path, list.String())
}

// isOfLastUpdate reports whether the last committed update of a series has saved x. No other snapshot is then newer.
func isOfLastUpdate(series string, x *Snapshot) bool {
	current, err := Open(filepath.Join(series, CurrentName), false /* write */)
	return err == nil && current.Manifest.hasSameUpdate(&x.Manifest)
}

// isOlderSnapshot reports whether a snapshot without a usable manifest is known to precede an intact one.
// Both its name and the update numbers of its files must show that. A wrong clock can lower the former, and lost files
// the latter.
func isOlderSnapshot(damaged, intact string) bool {
	damagedFiles, damagedErr := (&Directory{path: damaged}).listFiles()
	intactFiles, intactErr := (&Directory{path: intact}).listFiles()
	if damagedErr != nil || intactErr != nil || len(damagedFiles) == 0 {
		return false
	}
	return damaged < intact && lastUpdate(damagedFiles) < lastUpdate(intactFiles)
}

// rejectSnapshot returns an error if path is a snapshot of a series. An update would overwrite the state that it
// preserves, and the operator has probably meant to restore it.
func rejectSnapshot(path string) error {
	resolved, err := filepath.Abs(path)
	if err == nil {
		resolved, err = filepath.EvalSymlinks(resolved)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	hasManifest := exists(resolved, manifestName) || exists(resolved, mirrorName)
	// A script may give its own backups such names. Only a snapshot lacks the lock file.
	isSnapshot := snapshotName.MatchString(filepath.Base(resolved)) && hasManifest && !exists(resolved, lockName)
	if isSnapshot {
		return fmt.Errorf("this is a saved backup, which never changes\n"+
			"to restore it, use 'unkai restore'; to add a backup, run 'unkai backup %s --keep N'",
			filepath.Dir(resolved))
	}
	return nil
}

func exists(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}
