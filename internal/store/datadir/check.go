package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Check returns an error if Open would reject the contents of a directory. It takes no lock and changes
// nothing. A missing directory passes, because Open creates it.
// kind is the node's --store setting.
func Check(path, kind string) (err error) {
	defer func() { err = addPermissionHint(path, err) }()
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := checkNoForeignFiles(path); err != nil {
		return err
	}
	if err := unix.Access(path, unix.W_OK); err != nil {
		return &fs.PathError{Op: "write to", Path: path, Err: err}
	}
	// loadOrCreateIdentity requests a node ID before it writes anything.
	errIsNew := errors.New("the directory has no identity")
	d := &Directory{path: path}
	err = d.loadOrCreateIdentity(kind, func() (uint64, error) { return 0, errIsNew })
	if errors.Is(err, errIsNew) {
		return nil
	}
	return err
}

// CheckFiles returns an error if the files of an open directory were removed or replaced. A process keeps using
// the files that it has open, so it would otherwise notice that only when it starts again.
func (d *Directory) CheckFiles(hasStore bool) error {
	held, err := d.lock.Stat()
	if err != nil {
		return err
	}
	if found, err := os.Stat(filepath.Join(d.path, lockFile)); err == nil && !os.SameFile(held, found) {
		return fmt.Errorf("%s is no longer the directory that this process has opened", d.path)
	}
	for _, name := range []string{identityFile, topologyFile} {
		if _, err := os.Stat(filepath.Join(d.path, name)); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s is missing", filepath.Join(d.path, name))
		}
	}
	if !hasStore {
		return nil
	}
	// Other errors, such as too many open files, do not show that files are missing.
	entries, err := os.ReadDir(d.StorePath())
	hasManifest := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), "MANIFEST-") })
	if errors.Is(err, fs.ErrNotExist) || (err == nil && !hasManifest) {
		return fmt.Errorf("the files in %s are missing", d.StorePath())
	}
	return nil
}
