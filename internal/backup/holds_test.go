package backup

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// scanSnapshotList returns snapshots that exist only in memory. Each word is a key count. A word that ends with "b" is
// a backup of another cluster.
func scanSnapshotList(words string) (all []Snapshot) {
	for word := range strings.FieldsSeq(words) {
		m := Manifest{Cluster: "a", ID: 1}
		numbers, isForeign := strings.CutSuffix(word, "b")
		if isForeign {
			m.Cluster, m.ID = "b", 2
		}
		m.Keys = int64(scanHash(numbers))
		all = append(all, Snapshot{Path: word, Manifest: m})
	}
	return all
}

func joinPaths(all []Snapshot) string {
	var paths []string
	for _, x := range all {
		paths = append(paths, filepath.Base(x.Path))
	}
	return strings.Join(paths, " ")
}

// The last backup before the keys fell below half is held. So are earlier ones, while each has a tenth more keys.
func TestWhichSnapshotsAreHeld(t *testing.T) {
	for words, want := range map[string]string{
		"100 50":           "",
		"101 50":           "101",
		"110 100 0":        "100",
		"111 100 0":        "111 100",
		"125 101 100 0":    "100",
		"100 70 69 40":     "100 69",
		"100 0b":           "",
		"111 500b 100 0":   "111 100",
		"100 500b 40b 100": "500b",
	} {
		all := scanSnapshotList(words)
		findHolds(all)
		if got := joinPaths(slices.DeleteFunc(all, func(x Snapshot) bool { return !x.IsHeld })); got != want {
			t.Errorf("%s: held %q, want %q", words, got, want)
		}
	}
	if all := scanSnapshotList("100 0b"); all[0].HasMostKeysLostIn(&all[1].Manifest) {
		t.Error("the backup of another cluster counts as a loss")
	}
}

// No run gives up a hold. Once there are too many, the runs stop until an operator releases one.
func TestTooManyHoldsStopTheRuns(t *testing.T) {
	s := openTestSeries(t)
	var kept []int64
	for range MaxHeld {
		runWithKeys(t, s, 100, 1)
		kept = runWithKeys(t, s, 0, 1)
	}
	if _, err := s.OpenCurrent("a"); !errors.Is(err, ErrTooManyHolds) || len(kept) != MaxHeld+1 {
		t.Fatalf("got %v, with the backups %v", err, kept)
	}
	must(t, Release(s.path, snapshotAt(1)))
	runWithKeys(t, s, 0, 1)
}

func TestPruneReportsWhatItDid(t *testing.T) {
	s := openTestSeries(t)
	var paths []string
	for i := range 8 {
		paths = append(paths, addSnapshot(t, s, i+1))
		if i >= 2 && i < 7 {
			createEntries(t, paths[i], heldName)
		}
	}
	it, err := OpenIterator(paths[0])
	must(t, err)
	got, err := s.Prune(paths[7], 2)
	must(t, err, it.Close())
	wantHeld := []string{snapshotAt(3), snapshotAt(4), snapshotAt(5), snapshotAt(6), snapshotAt(7)}
	if held := joinPaths(got.Held); held != strings.Join(wantHeld, " ") {
		t.Errorf("the held backups are %s", held)
	}
	got.Held = nil
	want := PruneResult{Deleted: paths[1:2], BeingRead: paths[:1]}
	if left := strings.Fields(listEntries(t, s.path)); !reflect.DeepEqual(got, want) || len(left) != 7 {
		t.Errorf("got %+v, want %+v; the series has %q", got, want, left)
	}
}

// The hold must be durable before Prune deletes the backup that shows the drop.
func TestPruneReturnsEachFsyncError(t *testing.T) {
	failEachCall(t, func(failure *fault) error {
		s := openTestSeries(t)
		held, empty, newest := addSnapshot(t, s, 1), addSnapshot(t, s, 2, withKeys(0)), addSnapshot(t, s, 3)
		var synced []string
		replaceFsync(t, func(f *os.File) error {
			synced = append(synced, f.Name())
			return failure.next()
		})
		got, err := s.Prune(newest, 1)
		if !slices.Equal(synced, []string{held, s.path}[:min(failure.at, 2)]) ||
			(err == nil) != (len(got.Deleted) == 1) {
			t.Errorf("fsync %d: got %+v, %v after the fsyncs %q", failure.at, got, err, synced)
		}
		if exists(empty, manifestName) != (failure.at == 1) || !exists(held, heldName) {
			t.Errorf("fsync %d: the series has %s", failure.at, listEntries(t, s.path))
		}
		return err
	})
}

func TestReleaseEndsHold(t *testing.T) {
	s := openTestSeries(t)
	marked, unmarked := addSnapshot(t, s, 1, withKeys(100)), addSnapshot(t, s, 2, withKeys(10))
	newest := addSnapshot(t, s, 3)
	createEntries(t, marked, heldName)
	for _, test := range []struct{ name, err, held string }{
		{snapshotAt(9), "no backup named", snapshotAt(1) + " " + snapshotAt(2)},
		{snapshotAt(3), "is not held", snapshotAt(1) + " " + snapshotAt(2)},
		{snapshotAt(1), "", snapshotAt(2)},
		{snapshotAt(1), "", snapshotAt(2)},
		{snapshotAt(2), "", ""},
	} {
		err := Release(s.path, test.name)
		all, listErr := ListSnapshots(s.path)
		held := joinPaths(slices.DeleteFunc(all, func(x Snapshot) bool { return !x.IsHeld }))
		if must(t, listErr); !hasText(err, test.err) || held != test.held {
			t.Errorf("%+v: got %v, and %q is held", test, err, held)
		}
	}
	if exists(marked, heldName) {
		t.Error("the released backup still has its mark")
	}
	if got, err := s.Prune(newest, 1); err != nil || !slices.Equal(got.Deleted, []string{marked, unmarked}) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestDropIsHeldAfterClockStepsBack(t *testing.T) {
	s := openTestSeries(t)
	before, newest := addSnapshot(t, s, 5, withKeys(100)), addSnapshot(t, s, 1)
	if got, err := s.Prune(newest, 1); err != nil || len(got.Deleted) > 0 || !exists(before, heldName) {
		t.Errorf("got %+v, %v", got, err)
	}
}
