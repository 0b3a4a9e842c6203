package disk

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/store/disk/pebblefmt"
)

// Discard deletes a closed store, which may be damaged, and its synced file. It keeps the directory,
// which may be a mount point, and the files that Salvage and SetAside have set aside.
// Afterwards, Open creates a new store if cfg.MinGeneration is 0.
// A node uses it to rejoin empty, and then copies its data from the other replicas.
//
// After a crash, the store is intact, damaged or deleted. It never opens with a part of its data.
func Discard(cfg Config) error {
	if err := discardFiles(&cfg); err != nil {
		return fmt.Errorf("discarding the store in %s: %w", cfg.Dir, err)
	}
	return nil
}

func discardFiles(cfg *Config) (err error) {
	dir := cfg.directory()
	lock, err := dir.lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	salvaged, err := findSalvagedStore(dir)
	if err != nil {
		return err
	}
	if salvaged != "" { // Salvage must not resume with a part of its files
		if err := removeMarkers(dir.child(salvaged)); err != nil {
			return err
		}
	}
	if err := removeMarkers(dir); err != nil {
		return err
	}
	names, err := dir.list()
	if err != nil {
		return err
	}
	for _, name := range slices.DeleteFunc(names, outlivesStore) {
		if err := dir.fs.RemoveAll(dir.join(name)); err != nil {
			return err
		}
	}
	if err := dir.sync(); err != nil {
		return err
	}
	return cfg.syncedFile().remove()
}

// outlivesStore reports whether a file stays in the directory when the store is replaced.
func outlivesStore(name string) bool {
	return name == lockFile || name == lostAndFound || strings.HasPrefix(name, setAsidePrefix)
}

// removeMarkers removes the manifest markers, without which the other files are not a store.
func removeMarkers(dir directory) error { return dir.removeByPrefix(pebblefmt.ManifestMarkerPrefix) }
