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

	"unkai/internal/core/kv"
)

// errIsNew stops loadOrCreateIdentity, which requests a node ID before it writes anything.
var errIsNew = errors.New("the directory has no identity")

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
	for _, dir := range []string{filepath.Join(path, storeDir), filepath.Join(path, hintsDir)} {
		if err := unix.Access(dir, unix.W_OK); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return &fs.PathError{Op: "write to", Path: dir, Err: err}
		}
	}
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
	isManifest := func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), "MANIFEST-") }
	hasManifest := slices.ContainsFunc(entries, isManifest)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && !hasManifest) {
		return fmt.Errorf("the files in %s are missing", d.StorePath())
	}
	return nil
}

// CheckAddress returns an error if the directory's node would announce the address of another member. It accepts an
// address that the node has announced last, even if the book also lists it for another member. It takes no lock.
func CheckAddress(path, kind, address string) error {
	d := &Directory{path: path}
	if err := d.loadOrCreateIdentity(kind, func() (uint64, error) { return 0, errIsNew }); err != nil {
		return nil // The directory is new, or Check reports the error
	}
	book, err := d.OpenAddressBook("", func(kv.NodeID, string) {})
	if err != nil {
		return err
	}
	own := book.addrs[d.NodeID()]
	for other, a := range book.addrs {
		if other != d.NodeID() && a.Peer == address && own.Peer != address {
			const text = "%s is the address of node %v, and this node has %s; these may be another host's settings"
			return fmt.Errorf(text, address, other, own.Peer)
		}
	}
	return nil
}

// CheckCreatable returns an error if a directory is missing, and this user could not create it.
func CheckCreatable(path string) error {
	parent, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	for {
		_, err := os.Stat(parent)
		if !errors.Is(err, fs.ErrNotExist) || parent == filepath.Dir(parent) {
			break
		}
		parent = filepath.Dir(parent)
	}
	if err := unix.Access(parent, unix.W_OK); err != nil {
		return &fs.PathError{Op: "write to", Path: parent, Err: err}
	}
	return nil
}

// CheckSameNode returns an error unless the directory at path belongs to the same node as that at current. It takes no
// lock.
func CheckSameNode(path, current, kind string) error {
	if filepath.Clean(path) == filepath.Clean(current) {
		return nil
	}
	own, other := &Directory{path: current}, &Directory{path: path}
	createNone := func() (uint64, error) { return 0, errIsNew }
	if err := own.loadOrCreateIdentity(kind, createNone); err != nil {
		return err
	}
	err := other.loadOrCreateIdentity(kind, createNone)
	if errors.Is(err, errIsNew) || (err == nil && other.NodeID() != own.NodeID()) {
		return fmt.Errorf("%s does not hold this node's data, which is in %s; correct the setting", path, current)
	}
	return err
}
