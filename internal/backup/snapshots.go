package backup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A Series is a directory that keeps several backups, each in a subdirectory that is named after its time
// (series.go). This file lists those snapshots, and finds the newest one for a command that was given the
// whole directory.

// Snapshot is a saved backup of a Series.
type Snapshot struct {
	Path     string
	Manifest Manifest
}

// ListSnapshots returns the complete snapshots in a directory, oldest first. It omits those that Open
// rejects or that lack a complete manifest. It does not verify their keys.
func ListSnapshots(path string) ([]Snapshot, error) {
	all, _, err := scanSnapshots(path)
	return all, err
}

// scanSnapshots is ListSnapshots, and also returns the paths of the snapshots that it omits.
func scanSnapshots(path string) (all []Snapshot, damaged []string, err error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, nil, err
	}
	for _, e := range entries {
		if !e.IsDir() || !snapshotName.MatchString(e.Name()) {
			continue
		}
		dir := filepath.Join(path, e.Name())
		if d, err := Open(dir, false /* write */); err == nil && d.Manifest.Complete {
			all = append(all, Snapshot{dir, d.Manifest})
		} else {
			damaged = append(damaged, dir)
		}
	}
	slices.SortFunc(all, func(a, b Snapshot) int {
		return cmp.Or(cmp.Compare(a.Manifest.EndedAt, b.Manifest.EndedAt), strings.Compare(a.Path, b.Path))
	})
	return all, damaged, nil
}

// FindNewestSnapshot returns the path of the newest snapshot in a directory, and the number of snapshots. If there
// is none, both are zero.
//
// It fails if the operator must choose. A damaged snapshot may be the newest. After the loss of a cluster, the
// newest snapshot may be that of its empty replacement.
func FindNewestSnapshot(path string) (newest string, count int, err error) {
	all, damaged, err := scanSnapshots(path)
	if err != nil || len(all) == 0 {
		return "", 0, err
	}
	newest = all[len(all)-1].Path
	for _, dir := range damaged {
		if dir > newest {
			return "", 0, fmt.Errorf("the newest backup %s is damaged or unreadable\nname that backup, or the earlier one %s", dir, newest)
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
		return newest, len(all), nil
	}
	var list strings.Builder
	for _, x := range choices {
		fmt.Fprintf(&list, "\n%s (cluster %s)", x.Path, x.Manifest.Cluster)
	}
	return "", 0, fmt.Errorf("%s holds backups of several clusters or prefixes; name one, such as the newest of each:%s", path, list.String())
}
