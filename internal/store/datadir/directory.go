// Package datadir manages a node's data directory: its lock, the node's identity, the peer address
// book, and the small checksummed files in which other components persist their state.
//
// [Directory] lists the files, and [File] replaces one atomically. [reserveFile] keeps the space for that on a full
// disk. Several parts reveal an older copy of the data: the history (core/history), the [GenerationFile], a
// file's mirror (mirror.go) and the directory's stamp (stamp.go). [BallotFile] holds the ballot reservation. [Stopped]
// reads the directory of a stopped node.
//
// The package starts no goroutines. Directory has one mutex, which is independent of AddressBook's two.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"unkai/internal/base/atomicfile"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Directory is a node's data directory. It contains:
//
//	node       the node's ID, storage engine and directory format
//	topology   the newest known topology
//	decree     the Paxos acceptor state for the next topology
//	beginning  the Paxos acceptor state for the first topology, during bootstrap
//	ballots    the highest reserved ballot counter
//	book       the last known addresses of the nodes
//	history    this node's runs, and the last known positions of the other nodes
//	seeds      the --join addresses with which the node has last served
//	expected   evidence that an address of this node belongs to another cluster's member
//	duplicate  the address of the process to which this directory has lost its node ID
//	indexes    the indexes that have been built
//	mark       the store's last generation number
//	synced     the store's last acknowledged commit; synced-hints is that of the hints
//	hint-loss  an unacknowledged loss of hints
//	recovery   this node's progress in a recovery
//	scrub      the bucket at which the scrubber continues
//	reserve    space for replacing these files when the disk is full
//	login      credentials for local users that can read this directory
//	lock       locked while a process uses the directory
//	hints/     hints for other nodes
//	store/     the storage engine's files
type Directory struct {
	path     string
	lock     *os.File
	identity identity
	created  bool       // Open initialized the directory
	formatMu sync.Mutex // guards identity.Format, the only field that changes
}

// identity is the content of the identity file.
type identity struct {
	Format int    `json:"format"`
	Node   string `json:"node"`
	Store  string `json:"store"` // the node's --store setting
}

// All directory formats have the same files. The format equals the cluster's feature level, so
// that a release with a lower maximum level refuses to open the directory.
const (
	oldestFormat = topology.FirstFeatureLevel
	newestFormat = topology.MaxFeatureLevel
)

// The names that are used in several places. The others appear in their accessors.
const (
	identityFile = "node"
	topologyFile = "topology"
	bookFile     = "book"
	lockFile     = "lock"
	hintsDir     = "hints"
	storeDir     = "store"
)

// Open locks and opens a data directory. It initializes a missing or empty one with a random node
// ID.
func Open(path, kind string, random func() (uint64, error)) (_ *Directory, err error) {
	defer func() { err = addPermissionHint(path, err) }()
	if err := mkdirAllDurable(path, atomicfile.SyncDir); err != nil {
		return nil, fmt.Errorf("create the data directory: %w", err)
	}
	if err := checkNoForeignFiles(path); err != nil {
		return nil, err
	}
	d := &Directory{path: path}
	if d.lock, err = lockDirectory(filepath.Join(path, lockFile)); err != nil {
		return nil, err
	}
	if err := d.loadOrCreateIdentity(kind, random); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// addPermissionHint explains how to fix a permission error, which is typical after a first start as
// root.
func addPermissionHint(path string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w: make this user the owner of %s (chown -R), or choose another directory with --data",
		err, path)
}

// mkdirAllDurable creates a directory and its missing parents. It calls sync on the parent of each
// new directory to make the entry durable.
func mkdirAllDurable(path string, sync func(string) error) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(path, 0o700) // fails if path is not a usable directory
	}
	parent := filepath.Dir(path)
	if err := mkdirAllDurable(parent, sync); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	if err := sync(parent); err != nil && !errors.Is(err, fs.ErrPermission) { // a writable parent may be unreadable
		return err
	}
	return nil
}

// checkNoForeignFiles rejects a directory that has unrelated files and no identity file.
func checkNoForeignFiles(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return fmt.Errorf("read the data directory: %w", err)
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == identityFile }) {
		return nil
	}
	for _, e := range entries {
		if e.Name() != lockFile && e.Name() != "lost+found" && !strings.HasSuffix(e.Name(), tempSuffix) {
			return fmt.Errorf("%s is not an Unkai data directory: it contains %s but no file named %s; choose an empty directory with --data",
				path, e.Name(), identityFile)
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
		err = fmt.Errorf("%s is in use by another process or embedded node (%w); stop it, or choose another directory with --data",
			filepath.Dir(path), err)
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// loadOrCreateIdentity reads the identity file, or creates it with a random node ID. It fails if
// the directory has an unsupported format or belongs to another kind of store.
func (d *Directory) loadOrCreateIdentity(kind string, random func() (uint64, error)) error {
	b, err := d.file(identityFile).Load()
	if errors.Is(err, fs.ErrNotExist) {
		id, err := random()
		if err != nil {
			return fmt.Errorf("generate a node ID: %w", err)
		}
		d.created = true
		nodeID := kv.NodeID(id | 1) // never 0, which means no node
		d.identity = identity{Format: oldestFormat, Node: nodeID.String(), Store: kind}
		return d.saveIdentity()
	}
	if err != nil {
		return fmt.Errorf("read the node identity: %w", err)
	}
	if err := json.Unmarshal(b, &d.identity); err != nil {
		return fmt.Errorf("read the node identity: %s: %w", filepath.Join(d.path, identityFile), err)
	}
	switch {
	case d.identity.Format > newestFormat:
		return fmt.Errorf("%s has format %d, but this version supports up to %d: it was written by a newer version; run that version",
			d.path, d.identity.Format, newestFormat)
	case d.identity.Format < oldestFormat:
		return fmt.Errorf("%s: invalid format %d", filepath.Join(d.path, identityFile), d.identity.Format)
	case d.identity.Store != kind:
		return fmt.Errorf("%s belongs to a node with --store %s, not %s; choose another directory with --data",
			d.path, d.identity.Store, kind)
	}
	_, err = kv.ParseNodeID(d.identity.Node)
	return err
}

func (d *Directory) saveIdentity() error {
	b, err := json.MarshalIndent(d.identity, "", "  ")
	if err == nil {
		err = d.file(identityFile).Save(append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write the node identity: %w", err)
	}
	return nil
}

// RaiseFormat durably raises the directory's format. It never lowers it.
func (d *Directory) RaiseFormat(format int) error {
	d.formatMu.Lock()
	defer d.formatMu.Unlock()
	before := d.identity.Format
	if format <= before {
		return nil
	}
	d.identity.Format = format
	err := d.saveIdentity()
	if err != nil {
		d.identity.Format = before
	}
	return err
}

// NodeID returns the ID of the node that owns the directory.
func (d *Directory) NodeID() kv.NodeID {
	id, err := kv.ParseNodeID(d.identity.Node)
	if err != nil {
		panic(err) // checked by loadOrCreateIdentity
	}
	return id
}

// IsNew reports whether Open initialized the directory.
func (d *Directory) IsNew() bool { return d.created }

// TopologyFile returns the file that holds the newest known topology.
func (d *Directory) TopologyFile() File { return d.file(topologyFile) }

// PaxosFile returns the file that holds the acceptor state for the next topology.
func (d *Directory) PaxosFile() File { return d.file("decree") }

// BootstrapFile returns the file that holds the acceptor state for a cluster's first topology.
func (d *Directory) BootstrapFile() File { return d.file("beginning") }

// BallotFile returns the file that holds the ballot reservation.
func (d *Directory) BallotFile() BallotFile { return BallotFile{d.file("ballots")} }

// HistoryFile returns the file that holds this node's history and its evidence about other nodes.
func (d *Directory) HistoryFile() File { return d.file("history") }

// SeedsFile returns the file that lists the --join addresses with which the node has last served.
func (d *Directory) SeedsFile() File { return d.file("seeds") }

// ExpectedFile returns the file that records that another cluster expects a member at this node's address.
func (d *Directory) ExpectedFile() File { return d.file("expected") }

// DuplicateFile returns the file that records that a process on another directory has kept this node's ID.
func (d *Directory) DuplicateFile() File { return d.file("duplicate") }

// IndexesFile returns the file that lists the built indexes.
func (d *Directory) IndexesFile() File { return d.file("indexes") }

// RecoveryFile returns the file that holds this node's progress in a recovery.
func (d *Directory) RecoveryFile() File { return d.file("recovery") }

// ScrubFile returns the file that holds the scrubber's position.
func (d *Directory) ScrubFile() File { return d.file("scrub") }

// GenerationFile returns the file that holds the store's generation.
func (d *Directory) GenerationFile() GenerationFile { return GenerationFile{d.file("mark")} }

// OpenAddressBook loads the address book. hostPort is this node's Address.HostPort and may be
// empty. onAddress is called, with the book locked, for every address that is loaded, merged or
// removed.
func (d *Directory) OpenAddressBook(hostPort string, onAddress func(kv.NodeID, string)) (*AddressBook, error) {
	return openBook(d.file(bookFile), d.NodeID(), hostPort, onAddress)
}

// WriteLogin stores credentials for local users that can read the directory. It does not fsync.
func (d *Directory) WriteLogin(username, password string) error {
	path := filepath.Join(d.path, "login")
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.WriteFile(path, []byte(username+":"+password+"\n"), 0o600)
}

// StorePath returns the storage engine's directory.
func (d *Directory) StorePath() string { return filepath.Join(d.path, storeDir) }

// SyncedPath returns the file in which the storage engine records its last acknowledged commit.
func (d *Directory) SyncedPath() string { return filepath.Join(d.path, "synced") }

// HintsSyncedPath is like SyncedPath for the store of hints.
func (d *Directory) HintsSyncedPath() string { return filepath.Join(d.path, "synced-hints") }

// HintLossFile returns the file that records an unacknowledged loss of hints.
func (d *Directory) HintLossFile() File { return d.file("hint-loss") }

// HintsPath returns the directory of the hints that await hinted handoff.
func (d *Directory) HintsPath() string { return filepath.Join(d.path, hintsDir) }

func (d *Directory) file(name string) File { return File(filepath.Join(d.path, name)) }

// Close unlocks the directory.
func (d *Directory) Close() error { return d.lock.Close() }
