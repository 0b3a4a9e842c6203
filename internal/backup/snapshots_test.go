package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// This file tests how a series creates, lists and deletes its snapshots.

// snapshotAt returns the name of the snapshot of an update that has ended in the given second, which is below 10.
func snapshotAt(second int) string { return "1970-01-01T00000" + string(rune('0'+second)) + "Z" }

// addBackup writes a backup with one key into a series. Its update has ended in the given second.
func addBackup(t *testing.T, s *Series, name string, second int, edits ...func(*Manifest)) string {
	t.Helper()
	f, m := newBackup("0..max 1:a=1")
	m.Update, m.Keys = second, 1
	m.StartedAt, m.EndedAt = int64(second)*1000, int64(second)*1000
	for _, edit := range edits {
		edit(&m)
	}
	f.setManifest(m)
	return f.overwrite(t, s.pathOf(name))
}

func addSnapshot(t *testing.T, s *Series, second int, edits ...func(*Manifest)) string {
	t.Helper()
	return addBackup(t, s, snapshotAt(second), second, edits...)
}

func withKeys(n int64) func(*Manifest) { return func(m *Manifest) { m.Keys = n } }
func ofOtherCluster(m *Manifest)       { m.Cluster = "b" }
func ofOtherPrefix(m *Manifest)        { m.Prefix = []byte("p") }
func unfinished(m *Manifest)           { m.Complete = false }

func TestOpenSeriesChecksEntries(t *testing.T) {
	for _, test := range []struct{ entries, err, left string }{
		{scratchName + "/file letter", "", "letter"},
		{manifestName, "contains a single backup", manifestName},
		{scratchName + "/file lock/", "is a directory", scratchName},
	} {
		path := t.TempDir()
		createEntries(t, path, strings.Fields(test.entries)...)
		s, err := OpenSeries(path)
		if err == nil {
			must(t, s.Close())
		}
		if left := listEntries(t, path); !hasText(err, test.err) || left != test.left {
			t.Errorf("%+v: got %v, and %q is left", test, err, left)
		}
		checkAllClosed(t, path)
	}
	s, err := OpenSeries(filepath.Join(t.TempDir(), "new", "series"))
	must(t, err)
	must(t, s.Close())
}

// An update may have ended before it saved its snapshot. The next update saves that first, and keeps what another
// cluster has left.
func TestOpenCurrentKeepsEarlierRun(t *testing.T) {
	const saved, aside = "1970-01-01T000001Z ", "1970-01-01T000001Z-incomplete "
	for name, test := range map[string]struct {
		edit          func(*Manifest)
		cluster, want string
	}{
		"whole":                      {withKeys(1), "a", saved},
		"unfinished":                 {unfinished, "a", ""},
		"lacks settings":             {func(m *Manifest) { m.LacksSettings = true }, "a", ""},
		"has a problem":              {func(m *Manifest) { m.Reconstructed = true }, "a", ""},
		"whole before a new cluster": {withKeys(1), "b", saved},
		"before a new cluster":       {unfinished, "b", aside},
	} {
		s := openTestSeries(t)
		current := addBackup(t, s, CurrentName, 1, test.edit)
		d, err := s.OpenCurrent(test.cluster)
		must(t, err)
		must(t, d.Close())
		got := listEntries(t, s.path)
		if got != test.want+CurrentName || (d.Manifest.Parts == 0) != (test.cluster == "b") {
			t.Errorf("%s: the series has %q, and the run gets %+v", name, got, d.Manifest)
		}
		if test.want != "" {
			kept := mustOpen(t, s.pathOf(strings.TrimSpace(test.want)), false)
			keys, corruption := listKeys(t, kept.NewIterator())
			if keys != "1:a=1" || len(corruption.Problems) > 0 || kept.Manifest.Keys != 1 {
				t.Errorf("%s: kept %q as %d keys, with the problems %q",
					name, keys, kept.Manifest.Keys, corruption.Problems)
			}
		}
		checkAllClosed(t, current)
		checkAllClosed(t, s.pathOf("1970"))
	}
}

func TestOpenCurrentLeavesBackupThatIsBeingRead(t *testing.T) {
	for _, edit := range []func(*Manifest){withKeys(1), unfinished} {
		s := openTestSeries(t)
		current := addBackup(t, s, CurrentName, 1, edit)
		it, err := OpenIterator(current)
		must(t, err)
		if _, err := s.OpenCurrent("b"); !errors.Is(err, errBeingRead) || !hasText(err, "repeat the command") {
			t.Errorf("got %v", err)
		}
		if keys, _ := listKeys(t, it); keys != "1:a=1" {
			t.Errorf("the restore has read %q", keys)
		}
		checkAllClosed(t, current)
	}
}

// Even without hard links, a snapshot has its name only while it is whole and durable.
func TestOpenCurrentReturnsEachFsyncError(t *testing.T) {
	link = func(string, string) error { return errors.ErrUnsupported }
	defer func() { link = os.Link }()
	var synced []string
	failEachCall(t, func(failure *fault) error {
		s := openTestSeries(t)
		current := addBackup(t, s, CurrentName, 1, withKeys(0))
		synced = nil
		replaceFsync(t, func(f *os.File) error {
			synced = append(synced, strings.TrimPrefix(f.Name(), s.path))
			return failure.next()
		})
		d, err := s.OpenCurrent("a")
		if err == nil {
			must(t, d.Close())
		}
		if exists(s.path, snapshotAt(1)) || err == nil {
			keys, corruption := listKeys(t, openIterator(t, s.pathOf(snapshotAt(1))))
			if keys != "1:a=1" || len(corruption.Problems) > 0 {
				t.Errorf("fsync %d: the snapshot has %q and the problems %q", failure.at, keys, corruption.Problems)
			}
		}
		if exists(s.path, scratchName) {
			t.Errorf("fsync %d: the unfinished snapshot is left", failure.at)
		}
		checkAllClosed(t, current)
		return err
	})
	if last := synced[len(synced)-2:]; !slices.Equal(last, []string{"/" + scratchName, ""}) {
		t.Errorf("the fsyncs are %q, want the snapshot and then the series at the end", synced)
	}
}

// Save recognizes the snapshot of the same update. Any other update gets its own, even within the same second.
func TestSaveCreatesOneSnapshotPerRun(t *testing.T) {
	s := openTestSeries(t)
	for i, edit := range []func(*Manifest){
		func(*Manifest) {},
		func(m *Manifest) { m.ID++ },
		func(m *Manifest) { m.CommittedUpdate++ },
		func(m *Manifest) { m.EndedAt++ },
	} {
		must(t, os.RemoveAll(s.pathOf(CurrentName)))
		d := mustOpen(t, addBackup(t, s, CurrentName, 1, edit), false)
		for range 2 {
			want := s.pathOf(snapshotAt(1) + []string{"", ".2", ".3", ".4"}[i])
			if got, err := s.Save(d); got != want || err != nil {
				t.Errorf("got %s, %v; want %s", got, err, want)
			}
		}
	}
}

func TestSnapshotSharesFilesAndOmitsMissingOnes(t *testing.T) {
	s := openTestSeries(t)
	d := mustOpen(t, addBackup(t, s, CurrentName, 1), false)
	must(t, os.Remove(d.pathOf(mirrorName)))
	path, err := s.Save(d)
	must(t, err)
	original, err := os.Stat(d.pathOf(firstFile))
	saved, savedErr := os.Stat(filepath.Join(path, firstFile))
	must(t, err, savedErr)
	if got := listEntries(t, path); got != manifestName+" "+firstFile || !os.SameFile(original, saved) {
		t.Errorf("the snapshot has %q, or a copy instead of a link", got)
	}
}

func TestSeriesTellsSourcesAndOtherEntriesApart(t *testing.T) {
	s := openTestSeries(t)
	oldest := addSnapshot(t, s, 1, withKeys(10))
	newest := addSnapshot(t, s, 2, withKeys(11))
	addSnapshot(t, s, 3, withKeys(12), ofOtherCluster)
	addSnapshot(t, s, 4, withKeys(13), ofOtherPrefix)
	incomplete := addSnapshot(t, s, 5, unfinished)
	addBackup(t, s, "monday", 6)
	createEntries(t, s.path, snapshotAt(7))
	if _, damaged, err := scanSnapshots(s.path); err != nil || !slices.Equal(damaged, []string{incomplete}) {
		t.Errorf("the damaged snapshots are %q (%v)", damaged, err)
	}
	if got, err := s.Prune(incomplete, 1); !hasText(err, "not a complete backup") || len(got.Deleted) > 0 {
		t.Errorf("got %+v, %v after an incomplete run", got, err)
	}
	got, err := s.Prune(newest, 1)
	if err != nil || !slices.Equal(got.Deleted, []string{oldest}) || got.Foreign != 2 {
		t.Errorf("got %+v, %v", got, err)
	}
	if left := strings.Fields(listEntries(t, s.path)); len(left) != 6 {
		t.Errorf("the series has %q", left)
	}
}

func TestMissingSeriesIsAnError(t *testing.T) {
	s := &Series{path: filepath.Join(t.TempDir(), "missing")}
	d := &Directory{Manifest: Manifest{Complete: true}}
	_, listErr := ListSnapshotsForRestore(s.path)
	_, saveErr := s.Save(d)
	_, pruneErr := s.Prune(s.path, 1)
	_, _, checkErr := new(SeriesCheck).Run(t.Context(), s.path, "")
	for i, err := range []error{listErr, saveErr, pruneErr, checkErr, Release(s.path, snapshotAt(1))} {
		if !errors.Is(err, os.ErrNotExist) {
			t.Errorf("call %d: got %v", i, err)
		}
	}
}

// The names of the snapshots of one second do not sort by time.
func TestSnapshotsAreListedByTime(t *testing.T) {
	s := openTestSeries(t)
	first := addBackup(t, s, snapshotAt(1)+".9", 1)
	second := addBackup(t, s, snapshotAt(1)+".10", 1, ofOtherCluster, func(m *Manifest) { m.EndedAt++ })
	if all, err := ListSnapshots(s.path); err != nil || len(all) != 2 || all[0].Path != first {
		t.Errorf("got %s, %v", joinPaths(all), err)
	}
	if _, err := ListSnapshotsForRestore(s.path); !hasText(err, second+" (cluster b)\n"+first+" (cluster a)") {
		t.Errorf("the error does not name the choices: %v", err)
	}
}

// The names of snapshots come from a clock, so they cannot show that a damaged one is older.
func TestDamagedSnapshotIsOrderedWithoutClock(t *testing.T) {
	for name, c := range map[string]struct {
		second, runs int // Of the damaged snapshot. The intact one has the second 5 and two updates
		hasCurrent   bool
		isSkipped    bool
	}{
		"older":                         {1, 1, false, true},
		"newer":                         {9, 3, false, false},
		"newer with a slow clock":       {1, 3, false, false},
		"no key has changed":            {1, 2, false, false},
		"no file is left":               {1, 0, false, false},
		"newer without its last files":  {9, 1, false, false},
		"older with a fast clock":       {9, 1, true, true},
		"older, and no key has changed": {1, 2, true, true},
	} {
		s := openTestSeries(t)
		scripts := slices.Repeat([]string{"0..max 1:a=1"}, 3)
		intact, _ := newBackup(scripts[:2]...)
		intact.overwrite(t, s.pathOf(snapshotAt(5)))
		if c.hasCurrent {
			intact.overwrite(t, s.pathOf(CurrentName))
		}
		damaged, _ := newBackup(scripts[:c.runs]...)
		delete(damaged, manifestName)
		delete(damaged, mirrorName)
		path := damaged.overwrite(t, s.pathOf(snapshotAt(c.second)))
		_, err := ListSnapshotsForRestore(s.path)
		if (err == nil) != c.isSkipped || (err != nil && !hasText(err, path)) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
