package salvage

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
)

// expectReason checks that err is nil for an empty reason, and otherwise contains the reason.
func expectReason(t *testing.T, name string, err error, reason string) {
	t.Helper()
	if (err == nil) != (reason == "") || !strings.Contains(fmt.Sprint(err), reason) {
		t.Errorf("%s: got %v, want %q", name, err, reason)
	}
}

// Each row changes a store that matches its synced file.
func TestPositionIsComparedWithEvidence(t *testing.T) {
	const older, foreign = "older copy", "another node"
	withoutID := func(generation uint64) func(*Inspection) {
		return func(in *Inspection) {
			in.Meta.StoreID, in.Meta.Position = 0, layout.Position{Generation: generation, Commit: 0}
		}
	}
	otherID := func(in *Inspection) { in.Meta.StoreID++ }
	lostCommit := func(in *Inspection) { in.Meta.Position.Commit-- }
	reboot := func(in *Inspection) { in.BootID = []byte("next boot") }
	unknownBoot := func(in *Inspection) { in.BootID, in.Synced.Boot = nil, 0 }
	noSyncedFile := func(in *Inspection) { in.Synced = layout.SyncedState{} }
	lostPower := func(in *Inspection) { in.LostPower = true }
	emptyWAL := func(in *Inspection) { in.hasBatches = false }
	type changes = []func(*Inspection)
	for _, c := range []struct {
		name          string
		changes       changes
		minGeneration uint64
		want          string
	}{
		{"intact", nil, 2, ""},
		{"lost commit", changes{lostCommit}, 2, older},
		{"unsynced commit lost in a reboot", changes{lostCommit, reboot}, 2, ""},
		{"unsynced commit lost, and no boot ID", changes{lostCommit, unknownBoot}, 2, ""},
		{"synced commit lost in a reboot", changes{lostCommit, lostCommit, reboot}, 2, older},
		{"no synced file", changes{noSyncedFile}, 2, ""},
		{"lost generation", changes{noSyncedFile}, 3, older},
		{"generation lost in a power failure", changes{noSyncedFile, lostPower}, 3, ""},
		{"other store", changes{otherID}, 2, foreign},
		{"other store that is behind", changes{otherID, lostCommit}, 2, foreign},
		{"recreated by an earlier release", changes{withoutID(2)}, 2, ""},
		{"emptied", changes{withoutID(2), emptyWAL}, 2, older},
		{"old copy from an earlier release", changes{withoutID(1)}, 0, older},
		{"an earlier release has advanced the generation", changes{withoutID(3)}, 3, ""},
		{"other store from an earlier release", changes{withoutID(3)}, 2, foreign},
	} {
		in := &Inspection{BootID: []byte("boot"), hasBatches: true}
		in.Meta = layout.Metadata{StoreID: 1, Position: layout.Position{Generation: 2, Commit: 10}}
		in.Synced = layout.SyncedState{StoreID: 1, Boot: layout.HashBootID(in.BootID),
			Acked: layout.Position{Generation: 2, Commit: 10}, Durable: layout.Position{Generation: 2, Commit: 9}}
		for _, change := range c.changes {
			change(in)
		}
		expectReason(t, c.name, in.checkPosition(c.minGeneration), c.want)
	}
}

func TestOnlyOwnConsistentStoreIsSalvagedInPlace(t *testing.T) {
	for _, c := range []struct {
		isConsistent      bool
		syncedID, storeID uint64
		tables, blobs     []uint64
		want              bool
	}{
		{true, 1, 1, []uint64{5}, []uint64{6}, true},
		{true, 0, 1, nil, nil, true},
		{true, 1, 0, nil, nil, true},
		{true, 1, 2, nil, nil, false},
		{false, 1, 1, nil, nil, false},
		{true, 1, 1, []uint64{5, 7}, nil, false},
		{true, 1, 1, nil, []uint64{6, 7}, false},
	} {
		in := Inspection{
			IsConsistent: c.isConsistent, Synced: layout.SyncedState{
				StoreID: c.syncedID,
			}, Meta: layout.Metadata{StoreID: c.storeID},
			files:    pebblefmt.Files{Tables: c.tables, Blobs: c.blobs},
			manifest: &pebblefmt.Manifest{Sizes: map[uint64]int64{5: 1, 6: 1}},
		}
		if got := in.isSalvageableInPlace(); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

// Only a marker from the running boot shows that the WAL cannot have lost unsynced pages.
func TestUnsyncedMarkerRevealsPowerFailure(t *testing.T) {
	for _, c := range []struct {
		marker, bootID string
		want           bool
	}{{"boot", "boot", false}, {"boot", "next boot", true}, {"", "boot", true}, {"", "", true}} {
		in := Inspection{dir: layout.Directory{FS: vfs.NewMem()}, BootID: []byte(c.bootID)}
		if err := in.dir.WriteFile(layout.UnsyncedFile, []byte(c.marker)); err != nil {
			t.Fatal(err)
		}
		if err := in.checkUnsyncedMarker(); err != nil || in.LostPower != c.want {
			t.Errorf("%+v: got %t, %v", c, in.LostPower, err)
		}
	}
}
