package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// A snapshot is held if it is the last one before a large drop in keys, which may be a mistake. Prune keeps a held
// snapshot until an operator releases it. The hold follows from the key counts of the later snapshots. Those are
// deleted in their turn, so Prune first records the hold as an empty file in the snapshot.

const (
	heldName     = "held"
	releasedName = "released" // It overrides the key counts

	// MaxHeld limits the held snapshots of a series. A store whose size often changes would otherwise fill the disk.
	MaxHeld = 32
)

// ErrTooManyHolds rejects a run in a series that has MaxHeld held snapshots. Only an operator may give one up.
var ErrTooManyHolds = fmt.Errorf("%d or more backups are held", MaxHeld)

// findHolds sets IsHeld in snapshots, which are ordered from oldest to newest.
func findHolds(all []Snapshot) {
	for i := range all {
		var history []*Snapshot
		for j := range all[:i+1] {
			if all[j].Manifest.hasSameSource(&all[i].Manifest) {
				history = append(history, &all[j])
			}
		}
		holdDecline(history)
	}
	for i := range all {
		x := &all[i]
		x.IsHeld = (x.IsHeld || exists(x.Path, heldName)) && !exists(x.Path, releasedName)
	}
}

// holdDecline holds the last snapshot that has more than twice the keys of the newest one. A decline can last for
// several runs, and any of its steps may be the mistake. It therefore also holds the snapshot before each step of a
// tenth, from the start of the decline until half of the keys were gone.
func holdDecline(history []*Snapshot) {
	newest := len(history) - 1
	hasLostMost := func(from, to int) bool { return history[from].HasMostKeysLostIn(&history[to].Manifest) }
	precedesStep := func(i int) bool { return 10*history[i].Manifest.Keys > 11*history[i+1].Manifest.Keys }
	last := newest - 1
	for last >= 0 && !hasLostMost(last, newest) {
		last--
	}
	if last < 0 {
		return
	}
	history[last].IsHeld = true
	for i := last - 1; i >= 0 && precedesStep(i); i-- {
		history[i].IsHeld = true
	}
	for i := last + 1; i < newest && !hasLostMost(last, i); i++ {
		history[i].IsHeld = history[i].IsHeld || precedesStep(i)
	}
}

// HasMostKeysLostIn reports whether a later backup of the same source has fewer than half as many keys.
func (x *Snapshot) HasMostKeysLostIn(later *Manifest) bool {
	return x.Manifest.hasSameSource(later) && IsLargeDrop(x.Manifest.Keys, later.Keys)
}

// addMark durably creates an empty file in a snapshot.
func addMark(snapshot, name string) error {
	if exists(snapshot, name) {
		return nil
	}
	if err := os.WriteFile(filepath.Join(snapshot, name), nil, 0o600); err != nil {
		return err
	}
	return syncDir(snapshot)
}

// checkHolds returns ErrTooManyHolds if the snapshots of a cluster leave no room for another held one.
func checkHolds(all []Snapshot, cluster string) error {
	held := 0
	for i := range all {
		if all[i].IsHeld && all[i].Manifest.Cluster == cluster {
			held++
		}
	}
	if held >= MaxHeld {
		return ErrTooManyHolds
	}
	return nil
}

// Release ends the hold of the snapshot with the given name in a series. Later runs delete it in its turn.
func Release(series, name string) error {
	all, err := ListSnapshots(series)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(x Snapshot) bool { return filepath.Base(x.Path) == name })
	switch {
	case i < 0:
		return fmt.Errorf("%s has no backup named %q; --list shows the names", series, name)
	case !all[i].IsHeld && !exists(all[i].Path, releasedName):
		return fmt.Errorf("%s is not held; --list shows the backups that are", all[i].Path)
	}
	if err := addMark(all[i].Path, releasedName); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(all[i].Path, heldName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
