package backup

import (
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func joinPaths(all []Snapshot) string {
	var paths []string
	for _, x := range all {
		paths = append(paths, filepath.Base(x.Path))
	}
	return strings.Join(paths, " ")
}

func TestPruneReportsWhatItDid(t *testing.T) {
	s := openTestSeries(t)
	var paths []string
	for i := range 8 {
		paths = append(paths, addSnapshot(t, s, i+1))
		if i >= 2 && i < 7 {
			createEntries(t, paths[i], pinnedName)
		}
	}
	it, err := OpenIterator(paths[0])
	must(t, err)
	got, err := s.Prune(paths[7], 2)
	must(t, err, it.Close())
	wantPinned := []string{snapshotAt(3), snapshotAt(4), snapshotAt(5), snapshotAt(6), snapshotAt(7)}
	if pinned := joinPaths(got.Pinned); pinned != strings.Join(wantPinned, " ") {
		t.Errorf("the held backups are %s", pinned)
	}
	got.Pinned = nil
	want := PruneResult{Deleted: paths[1:2], BeingRead: paths[:1]}
	if left := strings.Fields(listEntries(t, s.path)); !reflect.DeepEqual(got, want) || len(left) != 7 {
		t.Errorf("got %+v, want %+v; the series has %q", got, want, left)
	}
}

func TestReleaseEndsPin(t *testing.T) {
	s := openTestSeries(t)
	first, incomplete := addSnapshot(t, s, 1), addSnapshot(t, s, 2, unfinished)
	newest := addSnapshot(t, s, 3)
	createEntries(t, first, pinnedName)
	createEntries(t, incomplete, pinnedName)
	for _, test := range []struct{ name, err, pinned string }{
		{snapshotAt(9), "no backup named", snapshotAt(1) + " " + snapshotAt(2)},
		{snapshotAt(3), "is not held", snapshotAt(1) + " " + snapshotAt(2)},
		{snapshotAt(1), "", snapshotAt(2)},
		{snapshotAt(1), "", snapshotAt(2)},
		{snapshotAt(2), "", ""},
	} {
		err := Release(s.path, test.name)
		all, listErr := ListSnapshots(s.path)
		pinned := joinPaths(slices.DeleteFunc(all, func(x Snapshot) bool { return !x.IsPinned }))
		if must(t, listErr); !hasText(err, test.err) || pinned != test.pinned {
			t.Errorf("%+v: got %v, and %q is held", test, err, pinned)
		}
	}
	if got, err := s.Prune(newest, 1); err != nil || !slices.Equal(got.Deleted, []string{first, incomplete}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
