package pebblefs

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefmt"
)

// EmptySpareWALs frees the space of the obsolete WAL files that Pebble keeps for recycling, which is
// up to five memtables. A recycled WAL has faster fsyncs, because overwriting it does not extend the file.
// Package disk calls EmptySpareWALs while the store is idle and does not need that speed.
func (g *Guard) EmptySpareWALs(db *pebble.DB) error {
	wals := &g.WALs
	newest := wals.Newest.Load()
	// If Pebble needs only one WAL after it has created newest, all earlier ones are obsolete.
	if !g.HasSpareWALs() || db.Metrics().WAL.Files != 1 {
		return nil
	}
	// Check this after the metrics. If Guard hid an error from a flush, Pebble considers the WAL
	// obsolete, but the next Open needs it.
	if g.HasFailed.Load() {
		return nil
	}
	wals.spareMu.Lock()
	defer wals.spareMu.Unlock()
	for _, name := range wals.listBefore(g.FS, newest) {
		// Pebble fails if a spare WAL is missing, so replace it atomically.
		empty := name + ".dbtmp"
		f, err := g.FS.Create(empty, vfs.WriteCategoryUnspecified)
		if err == nil {
			err = f.Close()
		}
		if err == nil {
			err = g.FS.Rename(empty, name)
		}
		if err != nil {
			return fmt.Errorf("emptying an obsolete WAL: %w", err)
		}
		wals.setAllocated(name, 0)
	}
	return nil
}

// listBefore returns the WAL files below a number that use disk space.
func (s *WALSet) listBefore(fs vfs.FS, end uint64) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, size := range s.allocated {
		if number, ok := pebblefmt.ParseWALName(fs.PathBase(name)); ok && number < end && size > 0 {
			names = append(names, name)
		}
	}
	return names
}

// HasSpareWALs reports whether a WAL other than the newest uses disk space.
func (g *Guard) HasSpareWALs() bool { return len(g.WALs.listBefore(g.FS, g.WALs.Newest.Load())) > 0 }
