package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// This file names, locks, creates and deletes the files of a backup.

// Directory is a backup in a directory. A file part-PART.N holds a full part. A file
// change-PART.N.AFTER holds the changes that update N found since the update AFTER. Files are never
// modified, and are deleted only after both copies of the manifest have stopped listing them.
type Directory struct {
	Manifest Manifest

	path           string
	lock           *os.File   // nil unless the directory is open for writing
	mirrorChecksum string     // checksum of the manifest's second copy on disk
	series         *Series    // nil for a single backup
	saved          []Snapshot // of that Series, before the update
	problems       []Problem  // found by Open
	ignored        []string   // unlisted files that are harmless
}

const (
	lockName   = "lock"
	tempSuffix = ".new" // suffix of a file that is being written

	bufferSize = 128 << 10 // larger buffers slow down updates with hundreds of small files
)

var partName = regexp.MustCompile(`^(?:part-(\d{5})\.(\d{5,9})|change-(\d{5})\.(\d{5,9})\.(\d{5,9}))$`)

// fileName is the parsed name of a part file or a change file.
type fileName struct {
	part, update int
	after        int // 0 for a full part
}

// parseName returns the zero value for other names.
func parseName(name string) (n fileName) {
	if m := partName.FindStringSubmatch(name); m != nil {
		n.part, _ = strconv.Atoi(m[1] + m[3]) // the pattern admits only digits
		n.update, _ = strconv.Atoi(m[2] + m[4])
		n.after, _ = strconv.Atoi(m[5])
	}
	return n
}

func (n fileName) String() string {
	if n.after == 0 {
		return fmt.Sprintf("part-%05d.%05d", n.part, n.update)
	}
	return fmt.Sprintf("change-%05d.%05d.%05d", n.part, n.update, n.after)
}

// lastUpdate returns the highest update number in the names, or 0.
func lastUpdate(names []string) (update int) {
	for _, name := range names {
		update = max(update, parseName(name).update)
	}
	return update
}

// Open opens a backup, even a corrupt one. With write it creates the directory if necessary, and
// locks it.
func Open(path string, write bool) (d *Directory, err error) {
	d = &Directory{path: path}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("%s: %w", path, err), d.Close())
		}
	}()
	if write {
		if err := d.lockForWriting(); err != nil {
			return d, err
		}
	}
	names, err := d.listFiles()
	if err != nil {
		return d, causeOf(err)
	}
	return d, d.loadManifest(names, write)
}

// listFiles returns the names of all full parts and change files, listed in the manifest or not.
func (d *Directory) listFiles() (names []string, err error) {
	entries, err := os.ReadDir(d.path)
	for _, e := range entries {
		if partName.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

func isBackupFile(name string) bool {
	return name == manifestName || name == mirrorName || partName.MatchString(name)
}

// lockForWriting locks the directory, and deletes the unfinished files of an interrupted update.
func (d *Directory) lockForWriting() error {
	if info, err := os.Stat(d.path); err == nil && !info.IsDir() {
		return errors.New("not a directory; to write a backup to one file, use 'unkai backup - > FILE'")
	}
	if err := rejectSnapshot(d.path); err != nil {
		return err
	}
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return err
	}
	hasBackup, hasOthers := false, false
	var temporary []string
	for _, e := range entries {
		switch name := e.Name(); {
		case isBackupFile(name):
			hasBackup = true
		case isBackupFile(strings.TrimSuffix(name, tempSuffix)):
			temporary = append(temporary, name)
		case name != lockName && name != "lost+found":
			hasOthers = true
		}
	}
	isSnapshot := func(e fs.DirEntry) bool { return snapshotName.MatchString(e.Name()) }
	if !hasBackup && slices.ContainsFunc(entries, isSnapshot) {
		return errors.New("the directory contains several backups; pass --keep to add one")
	}
	if hasOthers && !hasBackup {
		return errors.New("the directory contains other files and no backup; choose a new or empty directory")
	}
	if d.lock, err = lockDirectory(d.path); err != nil {
		return err
	}
	return errors.Join(d.removeFiles(temporary), os.RemoveAll(d.pathOf(scratchName)))
}

// lockDirectory excludes other writers until the returned file is closed.
func lockDirectory(path string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(path, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	switch {
	case errors.Is(err, unix.EWOULDBLOCK):
		busyErr := errors.New("another backup is writing to this directory; wait until it finishes")
		return nil, errors.Join(busyErr, f.Close())
	case err != nil:
		return nil, errors.Join(fmt.Errorf("lock the directory: %w", err), f.Close())
	}
	return f, nil
}

// Close releases the lock.
func (d *Directory) Close() error {
	if d.lock == nil {
		return nil
	}
	return d.lock.Close()
}

func (d *Directory) pathOf(name string) string { return filepath.Join(d.path, filepath.Base(name)) }

func (d *Directory) addProblem(name string, err error) {
	d.problems = append(d.problems, Problem{File: name, Reason: err.Error()})
}

func (d *Directory) readHeader(name string) (*Header, error) {
	f, err := os.Open(d.pathOf(name))
	if err != nil {
		return nil, causeOf(err)
	}
	defer func() { _ = f.Close() }() // only read
	r, err := NewReader(f)
	if err != nil {
		return nil, causeOf(err)
	}
	return &r.Header, nil
}

// removeFiles deletes files of the backup. A missing file is not an error.
func (d *Directory) removeFiles(names []string) (err error) {
	for _, name := range names {
		if e := os.Remove(d.pathOf(name)); !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// createFile writes a file that gets its name only after it is fsynced.
func (d *Directory) createFile(name string, write func(io.Writer) error) error {
	f, err := d.createDraft(name, nil, write)
	if err != nil {
		return err
	}
	return f.publish()
}

// draft is a complete file that still has its temporary name. Its owner must publish or discard it.
type draft struct{ file *os.File }

// createDraft writes a draft. If slots is not nil, it holds a slot while it writes. The slots limit how many parts
// are written concurrently.
func (d *Directory) createDraft(name string, slots chan struct{}, write func(io.Writer) error) (draft, error) {
	f, err := os.OpenFile(d.pathOf(name)+tempSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return draft{}, err
	}
	if slots != nil {
		slots <- struct{}{}
		defer func() { <-slots }()
	}
	w := bufio.NewWriterSize(NewSyncingWriter(f), bufferSize)
	err = write(w)
	if err == nil {
		err = w.Flush()
	}
	if err != nil {
		return draft{}, errors.Join(err, draft{f}.discard())
	}
	return draft{f}, nil
}

// publish fsyncs the file and gives it its name. After an error, the file is gone.
func (f draft) publish() error {
	path := f.file.Name()
	err := errors.Join(fsync(f.file), f.file.Close())
	if err == nil {
		err = os.Rename(path, strings.TrimSuffix(path, tempSuffix))
	}
	if err != nil {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

func (f draft) discard() error { return errors.Join(f.file.Close(), os.Remove(f.file.Name())) }

// fsync is a variable so that tests can replace it.
var fsync = (*os.File).Sync

func syncDir(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(fsync(f), f.Close())
}

// maxChanges is the maximum number of change files of a part.
// A reader of the part opens all of them. Above the limit, the Updater merges the part's files into one full
// part.
const maxChanges = 30

// needsMerge reports whether a part's change files are too many, or half as large as the part.
// files is ordered from newest to oldest, so the full part is last.
func (d *Directory) needsMerge(files []manifestEntry) (bool, error) {
	var changeBytes, partBytes int64
	for _, f := range slices.Backward(files) {
		info, err := os.Stat(d.pathOf(f.Name))
		if err != nil {
			return false, err
		}
		if partBytes == 0 {
			partBytes = info.Size()
		} else {
			changeBytes += info.Size()
		}
	}
	return len(files)-1 > maxChanges || changeBytes >= partBytes/2, nil
}
