package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"
)

// Series is a directory of backups. Each update changes the backup "current", and then saves a snapshot of it
// if it is whole. A snapshot is a directory of hard links, named after the time at which the update ended.
//
// A snapshot has its name only while it is durable. It is whole unless it was pinned (pins.go). Prune deletes only
// snapshots of the same cluster and prefix as "current". A Series ignores entries with other names. A backup is whole
// if its last update has read all keys and settings (Manifest.IsWhole).
type Series struct {
	path string
	lock *os.File
}

const (
	// CurrentName is the backup that an update changes.
	CurrentName = "current"
	// scratchName holds a snapshot while it is being created or deleted.
	scratchName = ".scratch"
	// incompleteSuffix marks an incomplete backup of an earlier cluster, which is not a snapshot.
	incompleteSuffix = "-incomplete"
	// snapshotLayout has no colons, which some file systems and upload tools reject.
	snapshotLayout = "2006-01-02T150405Z"
)

// snapshotName matches snapshotLayout, and the number that separates the snapshots of one second.
var snapshotName = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d{6}Z(\.\d+)?$`)

// OpenSeries creates the directory if necessary, and locks it.
func OpenSeries(path string) (*Series, error) {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory", path)
	}
	if err := rejectSnapshot(path); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return isBackupFile(e.Name()) }) {
		return nil, fmt.Errorf(
			"%s contains a single backup: to keep several, move it to NEW_DIR/%s and back up to NEW_DIR",
			path, CurrentName)
	}
	lock, err := lockDirectory(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	s := &Series{path: path, lock: lock}
	if err := os.RemoveAll(s.pathOf(scratchName)); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close releases the lock.
func (s *Series) Close() error { return s.lock.Close() }

func (s *Series) pathOf(name string) string { return filepath.Join(s.path, name) }

// OpenCurrent opens the backup that an update changes, and first saves it if it is complete and has no snapshot. If it
// belongs to another cluster, OpenCurrent starts an empty one. The old backup then remains as its snapshot, or is
// renamed with incompleteSuffix if it is incomplete or contains pinned backups.
func (s *Series) OpenCurrent(cluster string) (*Directory, error) {
	d, err := s.openBackupOf(cluster)
	if err != nil {
		return nil, err
	}
	d.series = s
	if d.saved, err = ListSnapshots(s.path); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (s *Series) openBackupOf(cluster string) (*Directory, error) {
	d, err := Open(s.pathOf(CurrentName), true /* write */)
	if err != nil {
		return nil, err
	}
	m := &d.Manifest
	isWhole := m.IsWhole() && len(d.problems) == 0
	if isWhole {
		if _, err := s.Save(d); err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	if m.Parts < 1 || m.Cluster == cluster { // A new backup has no parts yet
		return d, nil
	}
	// A single backup that was moved here may contain pinned ones.
	if nested, _ := listSnapshotPaths(d.path); isWhole && len(nested) == 0 {
		err = s.remove(d.path)
	} else {
		aside := s.findFreePath(m.StartedAt, incompleteSuffix)
		err = unlessRead(d.path, func() error { return s.rename(d.path, aside) })
	}
	if errors.Is(err, errBeingRead) {
		err = fmt.Errorf("%s has a backup of another cluster, and %w; repeat the command afterwards", d.path, err)
	}
	if err := errors.Join(err, d.Close()); err != nil {
		return nil, err
	}
	return Open(s.pathOf(CurrentName), true /* write */)
}

// Save creates a snapshot of a complete backup unless one exists, and returns its path.
func (s *Series) Save(d *Directory) (string, error) {
	if !d.Manifest.IsWhole() {
		return "", fmt.Errorf("%s is incomplete", d.path)
	}
	return s.saveSnapshot(d, false /* isPinned */)
}

// saveSnapshot creates the snapshot of a backup unless it exists, and marks it if isPinned is set.
func (s *Series) saveSnapshot(d *Directory, isPinned bool) (string, error) {
	saved, err := ListSnapshots(s.path)
	if err != nil {
		return "", err
	}
	for _, x := range saved {
		switch {
		case !x.Manifest.hasSameUpdate(&d.Manifest):
		case isPinned:
			return x.Path, addMark(x.Path, pinnedName)
		default:
			return x.Path, nil
		}
	}
	scratch := s.pathOf(scratchName)
	path := s.findFreePath(cmp.Or(d.Manifest.EndedAt, d.Manifest.StartedAt), "")
	err = linkBackup(d, scratch)
	// A backup is pinned during an update, so the linked manifest files may describe that update. The snapshot needs
	// d.Manifest, which describes the backup before it.
	if err == nil && isPinned {
		pinned := &Directory{path: scratch, Manifest: d.Manifest}
		err = errors.Join(pinned.saveManifest(), addMark(scratch, pinnedName))
	}
	if err == nil {
		err = s.rename(scratch, path)
	}
	if err != nil {
		return "", errors.Join(fmt.Errorf("save %s: %w", path, err), os.RemoveAll(scratch))
	}
	return path, nil
}

// findFreePath returns an unused path for a time in Unix milliseconds.
func (s *Series) findFreePath(at int64, suffix string) string {
	base := s.pathOf(time.UnixMilli(at).UTC().Format(snapshotLayout))
	path := base + suffix
	for n := 2; ; n++ {
		if _, err := os.Lstat(path); err != nil {
			return path
		}
		path = fmt.Sprintf("%s.%d%s", base, n, suffix)
	}
}

// PruneResult describes what Prune has done.
type PruneResult struct {
	Deleted   []string
	Pinned    []Snapshot // All that remain, oldest first
	BeingRead []string   // Kept only because a restore is reading them
	Foreign   int        // The number of snapshots of other clusters or prefixes
}

// Prune keeps the snapshot at newest, the n-1 latest others of its cluster and prefix, and the pinned ones.
func (s *Series) Prune(newest string, n int) (result PruneResult, err error) {
	all, err := ListSnapshots(s.path)
	if err != nil {
		return result, err
	}
	i := slices.IndexFunc(all, func(x Snapshot) bool { return x.Path == newest })
	if i < 0 {
		return result, fmt.Errorf("%s is not a complete backup, so no older backup was deleted", newest)
	}
	last := all[i]
	others := slices.Delete(all, i, i+1)
	isForeign := func(x Snapshot) bool { return !x.Manifest.hasSameSource(&last.Manifest) }
	own := slices.DeleteFunc(slices.Clone(others), isForeign)
	own = append(own, last) // In case it is ordered by a wrong clock (sortSnapshots)
	result, err = s.prune(own, func(i int) bool { return i < len(own)-n })
	result.Foreign = len(all) - len(own)
	return result, err
}

// prune deletes the snapshots whose indexes have expired, unless they are pinned or being read.
func (s *Series) prune(all []Snapshot, hasExpired func(i int) bool) (result PruneResult, _ error) {
	for i, x := range all {
		if x.IsPinned {
			result.Pinned = append(result.Pinned, x)
		}
		if x.IsPinned || !hasExpired(i) {
			continue
		}
		switch err := s.remove(x.Path); {
		case errors.Is(err, errBeingRead):
			result.BeingRead = append(result.BeingRead, x.Path)
		case err != nil:
			return result, err
		default:
			result.Deleted = append(result.Deleted, x.Path)
		}
	}
	return result, nil
}

// remove renames a backup before it deletes the files, so that a crash leaves no partial snapshot. It returns
// errBeingRead during a restore of that backup.
func (s *Series) remove(path string) error {
	if err := unlessRead(path, func() error { return s.rename(path, s.pathOf(scratchName)) }); err != nil {
		return err
	}
	return os.RemoveAll(s.pathOf(scratchName))
}

func (s *Series) rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return syncDir(s.path)
}

// linkBackup creates a durable directory with the listed files of a backup. The files are never modified, so
// the directories can share them.
func linkBackup(from *Directory, to string) error {
	names := []string{manifestName, mirrorName}
	for _, f := range slices.Concat(from.Manifest.Files...) {
		names = append(names, f.Name)
	}
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	target := &Directory{path: to}
	for _, name := range names {
		source := from.pathOf(name)
		if !exists(from.path, name) { // A check of the snapshot reports a missing file
			continue
		}
		if link(source, target.pathOf(name)) == nil {
			continue
		}
		// Some file systems have no hard links.
		if err := target.createFile(name, func(w io.Writer) error { return copyFile(w, source) }); err != nil {
			return err
		}
	}
	return syncDir(to)
}

// link is a variable so that tests can replace it.
var link = os.Link

func copyFile(w io.Writer, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, f)
	return errors.Join(err, f.Close())
}
