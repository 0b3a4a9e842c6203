package backup

import (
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

// Series is a directory of backups. Each run updates the backup "current", and then saves a snapshot of it
// if it is whole. A snapshot is a directory of hard links, named after the time at which the run ended.
//
// A snapshot has its name only while it is whole and durable. Prune deletes only complete snapshots
// of the same cluster and prefix as "current". A Series ignores entries with other names. A backup is whole if
// its last run has read all keys and settings (Manifest.IsWhole).
type Series struct {
	path string
	lock *os.File
}

const (
	currentName = "current"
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
			path, currentName)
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

// OpenCurrent opens the backup that a run updates, and first saves it if it is complete and has no
// snapshot. If it belongs to another cluster, OpenCurrent keeps it and starts an empty one.
func (s *Series) OpenCurrent(cluster string) (*Directory, error) {
	saved, err := ListSnapshots(s.path)
	if err == nil {
		err = checkHolds(saved, cluster)
	}
	if err != nil {
		return nil, err
	}
	d, err := s.openBackupOf(cluster)
	if err != nil {
		return nil, err
	}
	for i := range saved {
		d.lastSavedRun = max(d.lastSavedRun, saved[i].Manifest.Run)
	}
	return d, nil
}

func (s *Series) openBackupOf(cluster string) (*Directory, error) {
	d, err := Open(s.pathOf(currentName), true /* write */)
	if err != nil {
		return nil, err
	}
	m := &d.Manifest
	isWhole := m.IsWhole() && len(d.problems) == 0
	if isWhole {
		err := d.addMissingKeyCount()
		if err == nil {
			_, err = s.Save(d)
		}
		if err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	if m.Parts < 1 || m.Cluster == cluster { // A new backup has no parts yet
		return d, nil
	}
	if isWhole {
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
	return Open(s.pathOf(currentName), true /* write */)
}

// addMissingKeyCount counts the readable keys of a backup of 0.6.0 or earlier. A snapshot without a count could never
// be held.
func (d *Directory) addMissingKeyCount() error {
	m := &d.Manifest
	if m.Keys > 0 {
		return nil
	}
	m.Keys = d.countKeys()
	if m.Keys == 0 {
		return nil
	}
	return d.saveManifest()
}

// countKeys reads the backup, and returns the number of its readable keys.
func (d *Directory) countKeys() (keys int64) {
	for part, files := range d.Manifest.Files {
		existing := partWriter{dir: d, part: part, existing: files}
		existing.inspectExisting()
		keys += existing.counts.Previous
	}
	return keys
}

// Save creates a snapshot of a complete backup unless one exists, and returns its path.
func (s *Series) Save(d *Directory) (string, error) {
	if !d.Manifest.IsWhole() {
		return "", fmt.Errorf("%s is incomplete", d.path)
	}
	saved, err := ListSnapshots(s.path)
	if err != nil {
		return "", err
	}
	for i := range saved {
		if saved[i].Manifest.hasSameRun(&d.Manifest) {
			return saved[i].Path, nil
		}
	}
	scratch := s.pathOf(scratchName)
	path := s.findFreePath(d.Manifest.EndedAt, "")
	err = linkBackup(d, scratch)
	if err == nil {
		err = s.rename(scratch, path)
	}
	if err != nil {
		return "", errors.Join(fmt.Errorf("save %s: %w", path, err), os.RemoveAll(scratch))
	}
	return path, nil
}

// CountSavedKeys returns the number of keys in the newest snapshot of a backup's cluster and prefix. It returns
// 0 if there is none.
func (s *Series) CountSavedKeys(d *Directory) (int64, error) {
	saved, err := ListSnapshots(s.path)
	for _, x := range slices.Backward(saved) {
		if x.Manifest.hasSameSource(&d.Manifest) {
			return x.Manifest.Keys, nil
		}
	}
	return 0, err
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
	Held      []Snapshot // All that remain, oldest first
	BeingRead []string   // Kept only because a restore is reading them
	Foreign   int        // The number of snapshots of other clusters or prefixes
}

// Prune keeps the snapshot at newest, the n-1 latest others of its cluster and prefix, and the held ones.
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
	result.Foreign = len(others) - len(own)
	own = append(own, last) // In case it is ordered by a wrong clock (sortSnapshots)
	findHolds(own)
	var expired []Snapshot
	for i, x := range own {
		if x.IsHeld {
			if err := addMark(x.Path, heldName); err != nil {
				return result, err
			}
			result.Held = append(result.Held, x)
		}
		if i < len(own)-n && !x.IsHeld {
			expired = append(expired, x)
		}
	}
	for _, x := range expired {
		if err := result.record(x, s.remove(x.Path)); err != nil {
			return result, err
		}
	}
	return result, nil
}

// record adds the outcome of a snapshot's removal. It returns an error that must stop Prune.
func (r *PruneResult) record(x Snapshot, removeErr error) error {
	if errors.Is(removeErr, errBeingRead) {
		r.BeingRead = append(r.BeingRead, x.Path)
		return nil
	}
	if removeErr != nil {
		return removeErr
	}
	r.Deleted = append(r.Deleted, x.Path)
	return nil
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
