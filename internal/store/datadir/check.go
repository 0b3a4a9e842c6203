package datadir

import (
	"errors"
	"io/fs"
	"os"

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
