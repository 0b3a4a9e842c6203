package disk

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/store/disk/pebblefmt"
)

// Discard deletes a closed store, which may be damaged, and its synced file. It keeps the directory,
// which may be a mount point. Afterwards, Open creates a new store if cfg.MinGeneration is 0.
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
	names, err := dir.list()
	if err != nil {
		return err
	}
	for _, name := range names { // Without these markers, the other files are not a store
		if strings.HasPrefix(name, pebblefmt.ManifestMarkerPrefix) {
			if err := dir.remove(name); err != nil {
				return err
			}
		}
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
	return name == lockFile || name == lostAndFound
}
