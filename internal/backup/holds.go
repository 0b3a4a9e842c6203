package backup

import (
	"cmp"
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

	// MaxHeld limits the held snapshots that a series keeps in addition to its latest ones. A store whose size
	// often changes would otherwise fill the disk.
	MaxHeld = 3
)

// findHolds sets IsHeld in snapshots, which are ordered from oldest to newest.
func findHolds(all []Snapshot) {
	for i := range all {
		for _, before := range findSnapshotsBeforeDrop(all[:i], &all[i].Manifest) {
			before.IsHeld = true
		}
	}
	for i := range all {
		x := &all[i]
		x.IsHeld = (x.IsHeld || exists(x.Path, heldName)) && !exists(x.Path, releasedName)
	}
}

// findSnapshotsBeforeDrop returns the last of the earlier snapshots that has more than twice the keys of after. A
// run during a long delete saves only some of the keys. The result therefore also has the snapshots before that
// one, for as long as each has a tenth more keys than the next.
func findSnapshotsBeforeDrop(earlier []Snapshot, after *Manifest) (found []*Snapshot) {
	for i := range slices.Backward(earlier) {
		x := &earlier[i]
		switch {
		case !x.Manifest.hasSameSource(after):
		case len(found) == 0:
			if x.HasMostKeysLostIn(after) {
				found = append(found, x)
			}
		case 10*x.Manifest.Keys > 11*found[len(found)-1].Manifest.Keys:
			found = append(found, x)
		default:
			return found
		}
	}
	return found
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

// findExcessHolds returns the held snapshots beyond MaxHeld.
func findExcessHolds(held []Snapshot) (excess []Snapshot) {
	kept := slices.Clone(held)
	for len(kept) > MaxHeld {
		i := findLeastUsefulHold(kept)
		excess = append(excess, kept[i])
		kept = slices.Delete(kept, i, i+1)
	}
	return excess
}

// findLeastUsefulHold prefers a snapshot that was taken during a drop whose start is held too. Otherwise it spares
// the first, which has waited longest for the operator, and the last. Of the others it spares the newest large one,
// so that the small drops of an emptied store cannot displace it.
func findLeastUsefulHold(held []Snapshot) int {
	for i := len(held) - 1; i > 0; i-- {
		before, m := &held[i-1].Manifest, &held[i].Manifest
		if m.ID == before.ID && m.Run == before.Run+1 && m.Keys < before.Keys {
			return i
		}
	}
	middle := held[1 : len(held)-1]
	largest := slices.MaxFunc(middle, func(a, b Snapshot) int { return cmp.Compare(a.Manifest.Keys, b.Manifest.Keys) })
	spared := len(middle) - 1
	for largest.HasMostKeysLostIn(&middle[spared].Manifest) {
		spared--
	}
	if spared == 0 {
		return 2
	}
	return 1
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
