package salvage

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
)

// Discard deletes a closed store, which may be damaged, and its synced file. It keeps the directory,
// which may be a mount point, and the files that Run and SetAside have set aside.
// Afterwards, disk.Open creates a new store if f.MinGeneration is 0.
// A node uses it to rejoin empty, and then copies its data from the other replicas.
//
// After a crash, the store is intact, damaged or deleted. It never opens with a part of its data.
func Discard(f Files) error {
	if err := discardFiles(f); err != nil {
		return fmt.Errorf("discarding the store in %s: %w", f.Dir.Path, err)
	}
	return nil
}

func discardFiles(f Files) (err error) {
	dir := f.Dir
	lock, err := dir.Lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	salvaged, err := findSalvagedStore(dir)
	if err != nil {
		return err
	}
	if salvaged != "" { // Run must not resume with a part of its files
		if err := removeMarkers(dir.Child(salvaged)); err != nil {
			return err
		}
	}
	if err := removeMarkers(dir); err != nil {
		return err
	}
	names, err := dir.List()
	if err != nil {
		return err
	}
	for _, name := range slices.DeleteFunc(names, outlivesStore) {
		if err := dir.FS.RemoveAll(dir.Join(name)); err != nil {
			return err
		}
	}
	if err := dir.Sync(); err != nil {
		return err
	}
	return f.Synced.Remove()
}

// outlivesStore reports whether a file stays in the directory when the store is replaced.
func outlivesStore(name string) bool {
	return name == layout.LockFile || name == layout.LostAndFound || strings.HasPrefix(name, setAsidePrefix)
}

// removeMarkers removes the manifest markers, without which the other files are not a store.
func removeMarkers(dir layout.Directory) error {
	return dir.RemoveByPrefix(pebblefmt.ManifestMarkerPrefix)
}
