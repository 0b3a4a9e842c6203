// Package datadir keeps what a node must not forget: its data directory, who the node
// is, and where the other nodes are believed to be.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"unkai"
)

// Directory is a node's data directory: who the node is, and where its rooms
// keep what they must not forget.
//
//	node           the node's id and kind of store; made once
//	topology       the manager's: the newest one it knows
//	decree         the manager's: what it promised about the next one
//	beginning      what it promised about the first topology, until there is one
//	ballots        up to where the counters of ballots may have been used
//	book           where the other nodes were last
//	indexes        which of them were built
//	mark           the number that the store was last marked with
//	reserve        room for replacing these when the disk is full
//	login          a name and a password for who can read this directory
//	lock           held while a process uses the directory
//	store/         the engine's
type Directory struct {
	path     string
	lock     *os.File
	identity identity
	created  bool
	raising  sync.Mutex // held while the identity changes: its format alone does
}

// identity is what the file node holds.
type identity struct {
	Format int    `json:"format"`
	Node   string `json:"node"`
	Store  string `json:"store"`
}

// The formats of a directory. All have the same files. One is raised when the cluster has
// come to a level that earlier releases do not know, so that these leave it alone.
const (
	oldestFormat = 1
	newestFormat = 4
)

// The files of a data directory.
const (
	identityFile = "node"
	topologyFile = "topology"
	decreeFile   = "decree"
	beginFile    = "beginning"
	ballotsFile  = "ballots"
	bookFile     = "book"
	indexesFile  = "indexes"
	markFile     = "mark"
	lockFile     = "lock"
	loginFile    = "login"
	hintsDir     = "hints"
	storeDir     = "store"
)

// Open opens a node's directory, or makes an empty one a node's.
func Open(path, kind string, random func() (uint64, error)) (_ *Directory, err error) {
	defer func() { err = barred(path, err) }()
	if err := create(path, syncDirectory); err != nil {
		return nil, fmt.Errorf("create the data directory: %w", err)
	}
	if err := ours(path); err != nil {
		return nil, err
	}
	d := &Directory{path: path}
	if d.lock, err = lockDirectory(filepath.Join(path, lockFile)); err != nil {
		return nil, err
	}
	if err := d.identify(kind, random); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// barred adds what to do where another user has the directory, as after a first start by root.
func barred(path string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w: make this user the owner of %s (chown -R), or choose another directory with --data", err, path)
}

// create makes a directory, and those above it that are missing, durably: each is an entry of
// the one above it, which sync writes down.
func create(path string, sync func(string) error) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(path, 0o700) // it says what is wrong, if anything is
	}
	above := filepath.Dir(path)
	if err := create(above, sync); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	if err := sync(above); err != nil && !errors.Is(err, fs.ErrPermission) { // who may write there need not read
		return err
	}
	return nil
}

// ours refuses a directory in which somebody else keeps things.
func ours(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return fmt.Errorf("read the data directory: %w", err)
	}
	for _, e := range entries {
		if e.Name() == identityFile {
			return nil
		}
	}
	for _, e := range entries {
		if e.Name() != lockFile && e.Name() != "lost+found" && !strings.HasSuffix(e.Name(), temporary) {
			return fmt.Errorf("%s is not an Unkai data directory: it contains %s but no file named %s; choose an empty directory with --data", path, e.Name(), identityFile)
		}
	}
	return nil
}

func lockDirectory(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the data directory's lock file: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		err = fmt.Errorf("%s is in use by another process (%w); stop it, or choose another directory with --data", filepath.Dir(path), err)
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (d *Directory) identify(kind string, random func() (uint64, error)) error {
	b, err := d.file(identityFile).Load()
	if errors.Is(err, fs.ErrNotExist) {
		id, err := random()
		if err != nil {
			return fmt.Errorf("generate a node ID: %w", err)
		}
		d.created = true
		d.identity = identity{Format: oldestFormat, Node: unkai.NodeID(id | 1).String(), Store: kind}
		return d.save()
	}
	if err != nil {
		return fmt.Errorf("read the node identity: %w", err)
	}
	if err := json.Unmarshal(b, &d.identity); err != nil {
		return fmt.Errorf("read the node identity: %s: %w", filepath.Join(d.path, identityFile), err)
	}
	switch {
	case d.identity.Format > newestFormat:
		return fmt.Errorf("%s has format %d, but this version supports up to %d: it was written by a newer version; run that version", d.path, d.identity.Format, newestFormat)
	case d.identity.Format < oldestFormat:
		return fmt.Errorf("%s: invalid format %d", filepath.Join(d.path, identityFile), d.identity.Format)
	case d.identity.Store != kind:
		return fmt.Errorf("%s belongs to a node with --store %s, not %s; choose another directory with --data", d.path, d.identity.Store, kind)
	}
	_, err = unkai.ParseNodeID(d.identity.Node)
	return err
}

func (d *Directory) save() error {
	b, err := json.MarshalIndent(d.identity, "", "  ")
	if err == nil {
		err = d.file(identityFile).Save(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write the node identity: %w", err)
	}
	return nil
}

// RaiseFormat gives the directory a higher format, if it has not got it already.
func (d *Directory) RaiseFormat(format int) error {
	d.raising.Lock()
	defer d.raising.Unlock()
	before := d.identity.Format
	if format <= before {
		return nil
	}
	d.identity.Format = format
	err := d.save()
	if err != nil {
		d.identity.Format = before
	}
	return err
}

// NodeID is who the node is.
func (d *Directory) NodeID() unkai.NodeID {
	id, err := unkai.ParseNodeID(d.identity.Node)
	if err != nil {
		panic(err) // checked by identify
	}
	return id
}

// IsNew reports whether the directory was made a node's when it was opened.
func (d *Directory) IsNew() bool { return d.created }

// TopologyFile is the manager's newest topology.
func (d *Directory) TopologyFile() File { return d.file(topologyFile) }

// PaxosFile is what the manager promised about the next topology.
func (d *Directory) PaxosFile() File { return d.file(decreeFile) }

// BootstrapFile is what the node promised about the first topology of a cluster that begins with
// several nodes.
func (d *Directory) BootstrapFile() File { return d.file(beginFile) }

// BallotFile are those that may have been used.
func (d *Directory) BallotFile() BallotFile { return BallotFile{d.file(ballotsFile)} }

// IndexesFile are those that were built.
func (d *Directory) IndexesFile() File { return d.file(indexesFile) }

// GenerationFile is what the store was last marked with.
func (d *Directory) GenerationFile() GenerationFile { return GenerationFile{d.file(markFile)} }

// OpenAddressBook opens the book of the node, which has a name or ""; tell hears of every address in
// it, now and later.
func (d *Directory) OpenAddressBook(name string, tell func(unkai.NodeID, string)) (*AddressBook, error) {
	return openBook(d.file(bookFile), d.NodeID(), name, tell)
}

// WriteLogin writes down a name and a password for who can read the directory. A crash may take it.
func (d *Directory) WriteLogin(name, password string) error {
	path := filepath.Join(d.path, loginFile)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.WriteFile(path, []byte(name+":"+password+"\n"), 0o600)
}

// StorePath is where the engine keeps what it holds.
func (d *Directory) StorePath() string { return filepath.Join(d.path, storeDir) }

// HintsPath is where changes of always writable keys are kept for other nodes.
func (d *Directory) HintsPath() string { return filepath.Join(d.path, hintsDir) }

func (d *Directory) file(name string) File { return File(filepath.Join(d.path, name)) }

// Close lets another process use the directory.
func (d *Directory) Close() error { return d.lock.Close() }
