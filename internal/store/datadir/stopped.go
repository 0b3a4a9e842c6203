package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"unkai/internal/core/kv"
)

// Stopped is the data directory of a stopped node, opened for reading. Any of its files may be
// missing or corrupt. No node can start on it until Close, unless its lock file is missing.
// Package offline uses it to export keys without a running cluster.
type Stopped struct{ dir Directory }

// OpenStopped opens a data directory without changing it. It fails if a node is using it.
func OpenStopped(path string) (*Stopped, error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fmt.Errorf("read the data directory: %w", err)
	}
	isNodeFile := func(e fs.DirEntry) bool { return e.Name() == identityFile || e.Name() == storeDir }
	if !slices.ContainsFunc(entries, isNodeFile) {
		return nil, fmt.Errorf("%s is not an Unkai data directory: it contains neither %s nor %s/",
			path, identityFile, storeDir)
	}
	s := &Stopped{Directory{path: path}}
	if b, err := s.dir.file(identityFile).Load(); err != nil || json.Unmarshal(b, &s.dir.identity) != nil {
		s.dir.identity = identity{} // NodeID reports this
	}
	if format := s.dir.identity.Format; format > newestFormat {
		return nil, fmt.Errorf("%s has format %d, but this version supports up to %d: use the newer version that wrote it",
			path, format, newestFormat)
	}
	lock, err := os.Open(filepath.Join(path, lockFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open the data directory's lock file: %w", err)
	}
	// Any other error means that the file system has no locks, so no node can run on it.
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errors.Join(fmt.Errorf("%s is in use by a running node: stop the node first", path), lock.Close())
	}
	s.dir.lock = lock
	return s, nil
}

// IsPartOfNode reports whether path is a data directory, or the current store or hints of one.
// An offline export uses it to distinguish a standalone store from a node's own.
func IsPartOfNode(path string) bool {
	hasEntry := func(dir, name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	isStore := slices.Contains([]string{storeDir, hintsDir}, filepath.Base(path))
	if hasEntry(path, identityFile) {
		return true
	}
	return isStore && hasEntry(filepath.Dir(path), identityFile)
}

// NodeID returns the directory's owner, or false if the identity file is unreadable.
func (s *Stopped) NodeID() (kv.NodeID, bool) {
	id, err := kv.ParseNodeID(s.dir.identity.Node)
	return id, err == nil
}

// StoreKind returns the node's --store setting, or "" if it is unknown.
func (s *Stopped) StoreKind() string { return s.dir.identity.Store }

// LoadTopology returns the encoded topology.
func (s *Stopped) LoadTopology() ([]byte, error) { return s.dir.TopologyFile().Load() }

// LoadGeneration returns the generation that the store must have reached.
func (s *Stopped) LoadGeneration() (uint64, error) { return s.dir.GenerationFile().Load() }

// LoadAnnouncements returns the last Address.AnnouncedAt that the node has saved for each node. They reveal which of
// two copies of a directory is older. Each time is in Unix milliseconds, by the announcing node's clock.
func (s *Stopped) LoadAnnouncements() (map[kv.NodeID]int64, error) {
	book, err := openBook(s.dir.file(bookFile), 0 /* self */, "" /* hostPort */, func(kv.NodeID, string) {})
	if err != nil {
		return nil, err
	}
	return book.savedAt, nil
}

// StorePaths returns the store's directory and its synced file.
// The synced file records the store's last acknowledged commit.
func (s *Stopped) StorePaths() (dir, synced string) { return s.dir.StorePath(), s.dir.SyncedPath() }

// HintsPaths is like StorePaths for the hints.
func (s *Stopped) HintsPaths() (dir, synced string) {
	return s.dir.HintsPath(), s.dir.HintsSyncedPath()
}

// Close unlocks the directory.
func (s *Stopped) Close() {
	if s.dir.lock != nil {
		_ = s.dir.Close() // The file was only read
	}
}
