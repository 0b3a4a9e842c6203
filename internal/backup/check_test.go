package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A corrupt file damages each snapshot that links to it, but none that has an intact copy.
func TestSeriesCheckNamesEachDamagedSnapshot(t *testing.T) {
	s := openTestSeries(t)
	var paths []string
	for i := range 6 {
		paths = append(paths, addSnapshot(t, s, i+1))
	}
	part := func(i int) string { return filepath.Join(paths[i], firstFile) }
	must(t, os.Truncate(part(1), 200), os.Remove(part(2)), os.Link(part(1), part(2)), os.Remove(part(3)))
	must(t, os.Remove(filepath.Join(paths[4], mirrorName)))
	files{}.overwrite(t, paths[5])
	isFirstFile := func(name string) bool { return name == firstFile }
	for _, test := range []struct {
		selects func(string) bool
		want    []string // The problems of each snapshot
	}{
		{nil, []string{"", "truncated", "truncated", firstFile + ": missing", mirrorName, "no backup found"}},
		{isFirstFile, []string{"", "truncated", "truncated", "missing", mirrorName, "no backup found"}},
		{func(string) bool { return false }, []string{"", "", "", "", mirrorName, "no backup found"}},
	} {
		checked, damaged, err := (&SeriesCheck{Selects: test.selects}).Run(t.Context(), s.path, "")
		must(t, err)
		got := map[string][]Problem{}
		for _, x := range damaged {
			got[x.Path] = x.Problems
		}
		for i, want := range test.want {
			problems, isDamaged := got[paths[i]]
			if checked != len(paths) || isDamaged != (want != "") || !matchesProblems(problems, want) {
				t.Errorf("snapshot %d of %d: got %q, want %q", i, checked, problems, want)
			}
		}
	}
	checkAllClosed(t, s.pathOf("1970"))
}

func TestSeriesCheckDuringOtherCommands(t *testing.T) {
	s := openTestSeries(t)
	first, second := addSnapshot(t, s, 1), addSnapshot(t, s, 2)
	check := SeriesCheck{Selects: func(string) bool { // It runs while the first snapshot is checked
		if err := s.remove(first); !errors.Is(err, errBeingRead) {
			t.Errorf("a run deletes the snapshot that is being checked: %v", err)
		}
		must(t, s.remove(second))
		return true
	}}
	if checked, damaged, err := check.Run(t.Context(), s.path, ""); checked != 1 || len(damaged) > 0 || err != nil {
		t.Errorf("a pruned snapshot: checked %d, and got %+v, %v", checked, damaged, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	check.Selects = func(string) bool { cancel(); return true }
	if _, _, err := check.Run(ctx, s.path, ""); !errors.Is(err, context.Canceled) || len(check.results) > 0 {
		t.Errorf("a canceled check has read %d files, and returns %v", len(check.results), err)
	}
}
