package offline

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/store/disk"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/salvage"
)

// This file is the first step of Export, which reads the keys in the data directories of stopped nodes. It opens
// what is readable, and reports the rest as problems. The announcements in the address books (package membership)
// show whether a directory is an old copy.

// nodeDir is one data directory. A field is zero if its file is unreadable.
type nodeDir struct {
	path          string
	files         *datadir.Stopped // Nil if the directory holds only the files of a store
	id            kv.NodeID
	top           *topology.Topology
	generation    uint64              // That the store must have reached
	announcements map[kv.NodeID]int64 // The last timestamp of each node in the address book

	// seat is the Paxos proposer ID of the node. It changes when the node loses its data.
	seat        kv.Seat
	seenLaterBy []kv.NodeID // The nodes whose directories know a later state of this one
	isRepeat    bool        // An earlier directory is the same state of the node
}

// openDirs opens all directories and their stores, and finds the outdated and repeated ones.
// Export reads them all. It uses isRepeat to avoid counting one replica twice, and seat to check that the newest
// topology assigns a bucket to the directory (isAssigned).
func (x *exporter) openDirs() error {
	for _, path := range x.opts.Dirs {
		if err := x.openDir(path); err != nil {
			return err
		}
	}
	if err := x.chooseTopology(); err != nil {
		return err
	}
	for i, d := range x.dirs {
		if top := cmp.Or(d.top, x.top); top != nil {
			self, _ := top.Node(d.id)
			d.seat = self.Seat
		}
		for _, other := range x.dirs {
			if d.isOlderThan(other) {
				d.seenLaterBy = append(d.seenLaterBy, other.id)
			}
		}
		if d.isOldCopy() {
			x.addNote("%s is an older copy: another directory knows a later state of its node", d.path)
		}
		d.isRepeat = slices.ContainsFunc(x.dirs[:i], func(o *nodeDir) bool { return o.id == d.id && !o.isOldCopy() })
		if err := x.openStores(d); err != nil {
			return err
		}
	}
	return x.checkStores()
}

func (x *exporter) addProblem(format string, args ...any) {
	x.report.Problems = append(x.report.Problems, fmt.Sprintf(format, args...))
}

func (x *exporter) addNote(format string, args ...any) {
	x.report.Notes = append(x.report.Notes, fmt.Sprintf(format, args...))
}

func (x *exporter) openDir(path string) error {
	if salvage.HasDataFiles(disk.Config{Dir: path}.Files()) && !datadir.IsPartOfNode(path) {
		x.dirs = append(x.dirs, &nodeDir{path: path})
		return nil
	}
	files, err := datadir.OpenStopped(path)
	if err != nil {
		return err
	}
	d := &nodeDir{path: path, files: files}
	x.dirs = append(x.dirs, d)
	var ok bool
	d.id, ok = files.NodeID()
	if !ok {
		x.addProblem("%s: the node's identity is unreadable", path)
	}
	encoded, err := files.LoadTopology()
	if err == nil {
		d.top, err = topology.Decode(encoded)
	}
	if err != nil {
		d.top = nil
		x.addProblem("%s: the topology is unreadable: %v", path, err)
	}
	if d.generation, err = files.LoadGeneration(); err != nil {
		x.addProblem("%v", err)
	}
	if d.announcements, err = files.LoadAnnouncements(); err != nil {
		x.addProblem("%v", err)
	}
	return nil
}

// isOldCopy reports whether the node kept running after this directory was copied. Export still reads such a
// directory, but does not count it as a current replica of its buckets.
func (d *nodeDir) isOldCopy() bool { return len(d.seenLaterBy) > 0 }

// isOlderThan reports whether other has seen a later announcement of d's node than d itself.
func (d *nodeDir) isOlderThan(other *nodeDir) bool {
	own, ok := d.announcements[d.id]
	return ok && other.announcements[d.id] > own
}

// chooseTopology selects the newest topology of all directories.
func (x *exporter) chooseTopology() error {
	var newest *nodeDir
	for _, d := range x.dirs {
		switch {
		case d.top == nil:
		case newest != nil && d.top.PublicID() != newest.top.PublicID():
			return fmt.Errorf("%s and %s belong to different clusters: export them separately", newest.path, d.path)
		case newest == nil || d.top.Epoch > newest.top.Epoch:
			newest = d
		}
	}
	if newest == nil {
		x.addNote(
			"no directory has a topology: flushed keys may reappear, and other clusters' directories are not detected")
		return nil
	}
	x.top = newest.top
	x.buckets = newest.top.Buckets
	x.flushes = newest.top
	if next, isDue := x.top.RunDueFlushes(x.opts.Now); isDue {
		x.addNote("a delayed flush_all is due, so the keys that it covers count as deleted")
		x.flushes = &next
		return next.Seal()
	}
	return nil
}

func (x *exporter) openStores(d *nodeDir) error {
	var stores []disk.Config // The records, and then the hints
	switch {
	case d.files == nil:
		stores = []disk.Config{{Dir: d.path}}
	case d.files.StoreKind() == "memory":
		x.addProblem("%s: the node kept its keys in memory (--store memory)", d.path)
	default:
		records, hints := disk.Config{MinGeneration: d.generation}, disk.Config{}
		records.Dir, records.SyncedFile = d.files.StorePaths()
		hints.Dir, hints.SyncedFile = d.files.HintsPaths()
		stores = []disk.Config{records, hints}
	}
	for i, cfg := range stores {
		reader, err := salvage.OpenReader(cfg.Files())
		if errors.Is(err, layout.ErrNewerFormat) {
			return err
		}
		if err != nil {
			x.addProblem("%v", err)
			continue
		}
		s := &source{dir: d, path: cfg.Dir, reader: reader, isHints: i > 0}
		s.next, s.hasNext = reader.Next()
		s.isMissing = !s.hasNext && reader.Buckets() == 0
		x.sources = append(x.sources, s)
	}
	return nil
}

// checkStores rejects a store of another cluster. The cluster ID seeds the hashes of the keys.
func (x *exporter) checkStores() error {
	for _, s := range x.sources {
		buckets := s.reader.Buckets()
		x.buckets = cmp.Or(x.buckets, buckets)
		hasOtherBuckets := buckets != 0 && buckets != x.buckets
		hasOtherHashes := x.top != nil && s.hasNext && x.top.Space().Hash(s.next.Key) != s.next.Hash
		if hasOtherBuckets || hasOtherHashes {
			return fmt.Errorf("%s and the other files belong to different clusters: export them separately", s.path)
		}
	}
	x.buckets = cmp.Or(x.buckets, math.MaxUint16+1) // If the count is unknown, Export visits every possible bucket.
	return nil
}

func (x *exporter) closeDirs() {
	for _, s := range x.sources {
		s.reader.Close()
	}
	for _, d := range x.dirs {
		if d.files != nil {
			d.files.Close()
		}
	}
}
