package salvage

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

// A node that replaces its store keeps the old files for the operator if they may hold the last copy of some data.
// It moves them into a subdirectory named damaged-N. It may use Discard instead only if IsLastUsed is true.
//
// The other replicas cover only the store that the node used last. Any other store may hold keys that a recovery
// gave up, or that the operator wants back.

// SetAsideTemp collects the files until SetAside has moved all of them.
const SetAsideTemp = setAsidePrefix + "new"

// SetAside is like Discard, but moves the files into a subdirectory that only an operator deletes. It
// returns that directory, or "" if there were no files. It can be repeated after a crash.
func SetAside(f Files) (setAsideIn string, err error) {
	dir := f.Dir
	lock, err := dir.Lock()
	if err == nil {
		setAsideIn, err = moveFilesAside(dir)
		err = errors.Join(err, lock.Close())
	}
	if err != nil {
		return "", fmt.Errorf("setting aside the store in %s: %w", f.Dir.Path, err)
	}
	return setAsideIn, f.Synced.Remove()
}

func moveFilesAside(dir layout.Directory) (setAsideIn string, err error) {
	if err := dir.RemoveByPrefix(pebblefs.BallastPrefix); err != nil {
		return "", err
	}
	names, err := dir.List()
	if err != nil {
		return "", err
	}
	isResuming := slices.Contains(names, SetAsideTemp)
	names = slices.DeleteFunc(names, outlivesStore) // The lock file, lost+found and damaged-* stay
	if len(names) == 0 && !isResuming {
		return "", nil
	}
	target := dir.Child(SetAsideTemp)
	for _, name := range names {
		isTaken, err := target.Exists(name)
		if isTaken {
			// A crash has left the files of an earlier store in target. They get their own damaged-N, so that the
			// files of this store do not overwrite them.
			_, err = setAsideDirectory(dir, target)
		}
		if err != nil {
			return "", err
		}
	}
	if err := target.Create(); err != nil {
		return "", err
	}
	// Pebble finds its manifest through marker files. They move first, so that after a crash the remaining files do not
	// open as a store.
	for _, wantMarkers := range []bool{true, false} {
		for _, name := range names {
			if strings.HasPrefix(name, pebblefmt.ManifestMarkerPrefix) != wantMarkers {
				continue
			}
			if err := dir.FS.Rename(dir.Join(name), target.Join(name)); err != nil {
				return "", err
			}
		}
		if err := errors.Join(target.Sync(), dir.Sync()); err != nil {
			return "", err
		}
	}
	setAsideIn, err = setAsideDirectory(dir, target)
	return setAsideIn, errors.Join(err, dir.Sync())
}

// setAsideDirectory renames source to the first unused path of the form damaged-N in dir, and returns that path.
func setAsideDirectory(dir, source layout.Directory) (string, error) {
	for n := 1; ; n++ {
		name := setAsidePrefix + strconv.Itoa(n)
		isTaken, err := dir.Exists(name)
		if err != nil {
			return "", err
		}
		if !isTaken {
			return dir.Join(name), dir.FS.Rename(source.Path, dir.Join(name))
		}
	}
}

// ListSetAside returns the directories into which SetAside and Run have moved files.
func ListSetAside(f Files) (paths []string, err error) {
	dir := f.Dir
	names, err := dir.List()
	for _, name := range names {
		if strings.HasPrefix(name, setAsidePrefix) {
			paths = append(paths, dir.Join(name))
		}
	}
	return paths, err
}

// HasDataFiles reports whether a directory directly contains SSTables or WALs.
func HasDataFiles(f Files) bool {
	names, _ := f.Dir.List() // An unreadable directory has none
	files := pebblefmt.ClassifyFiles(names)
	return len(files.Tables)+len(files.WALs) > 0
}

// IsLastUsed reports whether the files of a closed store are known to be those that its node used last.
// They may be corrupt. It is false for an older copy, for another node's store, and if the directory
// contains a further store.
func IsLastUsed(f Files) (bool, error) {
	r, err := OpenReader(f)
	if err != nil {
		return false, err
	}
	defer r.Close()
	dir := f.Dir
	names, err := dir.List()
	if err != nil {
		return false, err
	}
	hasNestedStore := slices.ContainsFunc(names, func(name string) bool {
		if name == SetAsideTemp {
			return true
		}
		return !outlivesStore(name) && HasDataFiles(Files{Dir: dir.Child(name)})
	})
	synced, err := f.Synced.Load()
	isSameStore := synced.StoreID != 0 && r.meta.StoreID == synced.StoreID
	return isSameStore && !r.meta.Position.IsBefore(synced.Acked) && !hasNestedStore, err
}
