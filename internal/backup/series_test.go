package backup

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/test/testenv"
)

// saveRun records an update without keys in the current backup, and saves it if it is complete.
func saveRun(t *testing.T, s *Series, cluster string, endedAt int64, isComplete bool) (path string) {
	t.Helper()
	d, err := s.OpenCurrent(cluster)
	if err != nil {
		t.Fatal(err)
	}
	d.Manifest = Manifest{
		Format: storedFormat, Cluster: cluster, Parts: 1, Files: make([][]manifestEntry, 1),
		ID: 1, Update: d.Manifest.Update + 1, Complete: isComplete, StartedAt: endedAt, EndedAt: endedAt,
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
	if pruned, err := s.Prune(newest, 2); err != nil || !slices.Equal(pruned.Deleted, []string{oldest}) {
		t.Errorf("deleted %q, want %s (%v)", pruned.Deleted, oldest, err)
	}
}

// The last update against a damaged cluster may have the only copy of some keys.
func TestIncompleteBackupOfEarlierClusterIsKept(t *testing.T) {
	s := openTestSeries(t)
	saveRun(t, s, "a", 1000, false)
	newest := saveRun(t, s, "b", 2000, true)
	if pruned, err := s.Prune(newest, 1); err != nil || len(pruned.Deleted) > 0 {
		t.Errorf("deleted %q (%v)", pruned.Deleted, err)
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

// runWithKeys saves an update with a number of keys, prunes the series, and returns the key counts that remain.
func runWithKeys(t *testing.T, s *Series, keys int64, keep int) (remaining []int64) {
	t.Helper()
	d, err := s.OpenCurrent("a")
	if err != nil {
		t.Fatal(err)
	}
	run := d.Manifest.Update + 1
	d.Manifest = Manifest{
		Format: storedFormat, Cluster: "a", Parts: 1, Files: make([][]manifestEntry, 1),
		ID: 1, Update: run, Complete: true, EndedAt: int64(run) * 1000, Keys: keys,
	}
	if err := d.saveManifest(); err != nil {
		t.Fatal(err)
	}
	path, err := s.Save(d)
	_, pruneErr := s.Prune(path, keep)
	all, listErr := ListSnapshots(s.path)
	if err := errors.Join(err, pruneErr, listErr, d.Close()); err != nil {
		t.Fatal(err)
	}
	for _, x := range all {
		remaining = append(remaining, x.Manifest.Keys)
	}
	return remaining
}

func TestPruneSkipsBackupThatIsBeingRead(t *testing.T) {
	s := openTestSeries(t)
	runWithKeys(t, s, 10, 1)
	it, err := OpenIterator(s.pathOf("1970-01-01T000001Z"))
	if err != nil {
		t.Fatal(err)
	}
	during := runWithKeys(t, s, 11, 1)
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	if after := runWithKeys(t, s, 12, 1); !slices.Equal(during, []int64{10, 11}) || !slices.Equal(after, []int64{12}) {
		t.Errorf("the backups have %v keys during the restore, and %v after it", during, after)
	}
}

// An update replaces all files of a directory while a restore reads it.
func TestUpdateKeepsFilesThatAreBeingRead(t *testing.T) {
	c, path := newCluster(200), t.TempDir()
	c.mustBackUp(t, path)
	it, err := OpenIterator(path)
	if err != nil {
		t.Fatal(err)
	}
	clear(c.keys)
	for i := range 400 {
		c.set(1000+i, "new")
	}
	c.mustBackUp(t, path)
	if got := mustReadAll(t, it); !reflect.DeepEqual(got, newCluster(200).keys) {
		t.Errorf("the restore has read %d keys, want the 200 old ones", len(got))
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	c.mustBackUp(t, path)
	c.checkBackup(t, path)
	if left := openIterator(t, path).Ignored; len(left) > 0 {
		t.Errorf("the next update has left %q", left)
	}
}

// A restore may pick the newest snapshot only if that is intact, and if all snapshots have one source.
func TestRestoreChoosesOnlyAnUnambiguousSnapshot(t *testing.T) {
	for _, test := range []struct {
		clusters string
		damaged  int // An index, or -1
		want     int // The number of snapshots, or -1 for an error
	}{{"", -1, 0}, {"a", -1, 1}, {"aa", -1, 2}, {"ab", -1, -1}, {"aa", 0, 1}, {"aa", 1, -1}} {
		s, dir := openTestSeries(t), t.TempDir()
		var paths []string
		for i, cluster := range test.clusters {
			path := saveRun(t, s, string(cluster), int64(i+1)*1e6, true)
			dir, paths = filepath.Dir(path), append(paths, path)
		}
		if test.damaged >= 0 {
			path := paths[test.damaged]
			if err := errors.Join(os.Remove(filepath.Join(path, manifestName)),
				os.Remove(filepath.Join(path, mirrorName))); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := ListSnapshotsForRestore(dir); (err != nil) != (test.want < 0) || len(got) != max(test.want, 0) {
			t.Errorf("%+v: got %d snapshots and the error %v", test, len(got), err)
		}
	}
}

func TestSeriesCheckVisitsEachOtherSnapshot(t *testing.T) {
	s := openTestSeries(t)
	var paths []string
	for i := range int64(3) {
		paths = append(paths, saveRun(t, s, "a", (i+1)*1e6, true)) // Its only part has no files
	}
	checked, damaged, err := new(SeriesCheck).Run(t.Context(), filepath.Dir(paths[0]), paths[1])
	if err != nil || checked != 2 || len(damaged) != 2 || damaged[0].Path != paths[0] || damaged[1].Path != paths[2] {
		t.Errorf("checked %d snapshots, and found %+v: %v", checked, damaged, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	checked, _, err = new(SeriesCheck).Run(ctx, filepath.Dir(paths[0]), "")
	if checked != 0 || !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled check counted %d snapshots: %v", checked, err)
	}
}

// Each history runs with a right clock, and with one that jumps. A new backup replaces "current" in the middle.
func TestClockDoesNotChangeWhichBackupsAreKept(t *testing.T) {
	testenv.SkipIfShort(t)
	run := func(clock func(run int) int64) (kept []int64) {
		s := openTestSeries(t)
		for run := range 12 {
			if run == 7 {
				must(t, os.RemoveAll(s.pathOf(CurrentName)))
			}
			d, err := s.OpenCurrent("a")
			must(t, err)
			u := &Updater{Source: newScriptedSource("0..max"), Dir: d, Workers: 1}
			must(t, u.Update(t.Context()))
			d.Manifest.StartedAt, d.Manifest.EndedAt = clock(run), clock(run)
			d.Manifest.Keys = int64(run)
			must(t, d.saveManifest())
			path, err := s.Save(d)
			must(t, err, d.Close())
			_, err = s.Prune(path, 3)
			must(t, err)
		}
		all, err := ListSnapshots(s.path)
		must(t, err)
		for _, x := range all {
			kept = append(kept, x.Manifest.Keys)
		}
		return kept
	}
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 2))
		want := run(func(run int) int64 { return int64(run+1) * 1000 })
		if got := run(func(int) int64 { return 1000 * (1 + rng.Int64N(20)) }); !slices.Equal(got, want) {
			t.Errorf("seed %d: kept %v, want %v", seed, got, want)
		}
	}
}
