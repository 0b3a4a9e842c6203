package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// saveRun records a run without keys in the current backup, and saves it if it is complete.
func saveRun(t *testing.T, s *Series, cluster string, endedAt int64, isComplete bool) (path string) {
	t.Helper()
	d, err := s.OpenCurrent(cluster)
	if err != nil {
		t.Fatal(err)
	}
	d.Manifest = Manifest{
		Format: storedFormat, Cluster: cluster, Parts: 1, Files: make([][]manifestEntry, 1),
		ID: 1, Run: d.Manifest.Run + 1, Complete: isComplete, StartedAt: endedAt, EndedAt: endedAt,
	}
	if err := d.saveManifest(); err != nil {
		t.Fatal(err)
	}
	path, err = s.Save(d)
	if (err == nil) != isComplete {
		t.Fatalf("complete is %v, and Save returned %v", isComplete, err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	return path
}

func openTestSeries(t *testing.T) *Series {
	t.Helper()
	s, err := OpenSeries(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestPruneKeepsNewestAfterClockStepsBack(t *testing.T) {
	s := openTestSeries(t)
	oldest := saveRun(t, s, "a", 50_000, true)
	saveRun(t, s, "a", 60_000, true)
	newest := saveRun(t, s, "a", 10_000, true)
	if deleted, _, err := s.Prune(newest, 2); err != nil || !slices.Equal(deleted, []string{oldest}) {
		t.Errorf("deleted %q, want %s (%v)", deleted, oldest, err)
	}
}

// The last run against a damaged cluster may have the only copy of some keys.
func TestIncompleteBackupOfEarlierClusterIsKept(t *testing.T) {
	s := openTestSeries(t)
	saveRun(t, s, "a", 1000, false)
	newest := saveRun(t, s, "b", 2000, true)
	if deleted, _, err := s.Prune(newest, 1); err != nil || len(deleted) > 0 {
		t.Errorf("deleted %q (%v)", deleted, err)
	}
	if _, err := os.Stat(filepath.Join(s.pathOf("1970-01-01T000001Z-incomplete"), manifestName)); err != nil {
		t.Error(err)
	}
}

func TestSnapshotWithoutHardLinks(t *testing.T) {
	link = func(string, string) error { return errors.ErrUnsupported }
	defer func() { link = os.Link }()
	s := openTestSeries(t)
	path := saveRun(t, s, "a", 1000, true)
	if all, err := ListSnapshots(s.path); err != nil || len(all) != 1 || all[0].Path != path {
		t.Errorf("%v (%v)", all, err)
	}
}

func TestSeriesExcludesOtherWriters(t *testing.T) {
	if _, err := OpenSeries(openTestSeries(t).path); err == nil {
		t.Error("opened a locked series")
	}
}
