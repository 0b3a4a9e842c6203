package disk

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

// A node that replaces its store keeps the old files for the operator if they may hold the last copy of some data.
// It moves them into a subdirectory named damaged-N. It may use Discard instead only if IsLastUsed is true.
//
// The other replicas cover only the store that the node used last. Any other store may hold keys that a recovery
// gave up, or that the operator wants back.

// setAsideTemp collects the files until SetAside has moved all of them.
const setAsideTemp = setAsidePrefix + "new"

// SetAside is like Discard, but moves the files into a subdirectory that only an operator deletes. It
// returns that directory, or "" if there were no files. It can be repeated after a crash.
func SetAside(cfg Config) (setAsideIn string, err error) {
	dir := cfg.directory()
	lock, err := dir.lock()
	if err == nil {
		setAsideIn, err = moveFilesAside(dir)
		err = errors.Join(err, lock.Close())
	}
	if err != nil {
		return "", fmt.Errorf("setting aside the store in %s: %w", cfg.Dir, err)
	}
	return setAsideIn, cfg.syncedFile().remove()
}

func moveFilesAside(dir directory) (setAsideIn string, err error) {
	if err := dir.removeByPrefix(pebblefs.BallastPrefix); err != nil {
		return "", err
	}
	names, err := dir.list()
	if err != nil {
		return "", err
	}
	isResuming := slices.Contains(names, setAsideTemp)
	names = slices.DeleteFunc(names, outlivesStore) // The lock file, lost+found and damaged-* stay
	if len(names) == 0 && !isResuming {
		return "", nil
	}
	target := dir.child(setAsideTemp)
	for _, name := range names {
		isTaken, err := target.exists(name)
		if isTaken { // Another store has arrived since a crash
			_, err = setAsideDirectory(dir, target)
		}
		if err != nil {
			return "", err
		}
	}
	if err := target.create(); err != nil {
		return "", err
	}
	// The markers move first, so that a part of the files never opens as a store.
	for _, wantMarkers := range []bool{true, false} {
		for _, name := range names {
			if strings.HasPrefix(name, pebblefmt.ManifestMarkerPrefix) != wantMarkers {
				continue
			}
			if err := dir.fs.Rename(dir.join(name), target.join(name)); err != nil {
				return "", err
			}
		}
		if err := errors.Join(target.sync(), dir.sync()); err != nil {
			return "", err
		}
	}
	setAsideIn, err = setAsideDirectory(dir, target)
	return setAsideIn, errors.Join(err, dir.sync())
}

// setAsideDirectory renames source to the first unused path of the form damaged-N in dir, and returns that path.
func setAsideDirectory(dir, source directory) (string, error) {
	for n := 1; ; n++ {
		name := setAsidePrefix + strconv.Itoa(n)
		isTaken, err := dir.exists(name)
		if err != nil {
			return "", err
		}
		if !isTaken {
			return dir.join(name), dir.fs.Rename(source.path, dir.join(name))
		}
	}
}

// ListSetAside returns the directories into which SetAside and Salvage have moved files.
func ListSetAside(cfg Config) (paths []string, err error) {
	dir := cfg.directory()
	names, err := dir.list()
	for _, name := range names {
		if strings.HasPrefix(name, setAsidePrefix) {
			paths = append(paths, dir.join(name))
		}
	}
	return paths, err
}

// HasDataFiles reports whether a directory directly contains SSTables or WALs.
func HasDataFiles(cfg Config) bool {
	names, _ := cfg.directory().list() // An unreadable directory has none
	files := pebblefmt.ClassifyFiles(names)
	return len(files.Tables)+len(files.WALs) > 0
}

// IsLastUsed reports whether the files of a closed store are known to be those that its node used last.
// They may be corrupt. It is false for an older copy, for another node's store, and if the directory
// contains a further store.
func IsLastUsed(cfg Config) (bool, error) {
	r, err := OpenReader(cfg)
	if err != nil {
		return false, err
	}
	defer r.Close()
	dir := cfg.directory()
	names, err := dir.list()
	if err != nil {
		return false, err
	}
	hasNestedStore := slices.ContainsFunc(names, func(name string) bool {
		if name == setAsideTemp {
			return true
		}
		return !outlivesStore(name) && HasDataFiles(Config{FS: cfg.FS, Dir: dir.join(name)})
	})
	synced, err := cfg.syncedFile().load()
	isSameStore := synced.storeID != 0 && r.meta.storeID == synced.storeID
	return isSameStore && !r.meta.position.isBefore(synced.acked) && !hasNestedStore, err
}
