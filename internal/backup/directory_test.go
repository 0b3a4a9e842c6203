package backup

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const testSnapshot = "2027-01-08T030001Z"

// createEntries creates empty files, and a directory for each name that ends with a slash.
func createEntries(t *testing.T, path string, names ...string) {
	t.Helper()
	for _, name := range names {
		dir, file := filepath.Split(path + "/" + name)
		must(t, os.MkdirAll(dir, 0o700))
		if file != "" {
			must(t, os.WriteFile(dir+file, nil, 0o600))
		}
	}
}

func listEntries(t *testing.T, path string) string {
	t.Helper()
	entries, err := os.ReadDir(path)
	must(t, err)
	var names []string
	for _, e := range entries {
		if e.Name() != lockName {
			names = append(names, e.Name())
		}
	}
	return strings.Join(names, " ")
}

// An update writes only to an empty directory or to a backup. It deletes only its own unfinished files.
func TestOpenForWritingChecksEntries(t *testing.T) {
	for _, test := range []struct{ entries, err, left string }{
		{"lock lost+found/", "", "lost+found"},
		{"backup.copy.json.new " + secondFile + ".new", "", ""},
		{"backup.json letter letter.new", "", "backup.json letter letter.new"},
		{"backup.copy.json letter", "", "backup.copy.json letter"},
		{testSnapshot + "/ " + firstFile, "", testSnapshot + " " + firstFile},
		{"backup.json.new letter.new", "other files", "backup.json.new letter.new"},
		{testSnapshot + "/", "pass --keep", testSnapshot},
		{"backup.json.new/file", "not empty", "backup.json.new"},
		{"lock/", "is a directory", ""},
	} {
		path := t.TempDir()
		createEntries(t, path, strings.Fields(test.entries)...)
		d, err := Open(path, true)
		if err == nil {
			must(t, d.Close())
		}
		if left := listEntries(t, path); !hasText(err, test.err) || left != test.left {
			t.Errorf("%+v: got %v, and %q is left", test, err, left)
		}
		checkAllClosed(t, path)
	}
}

func TestOpenExplainsWrongPaths(t *testing.T) {
	path := t.TempDir()
	createEntries(t, path, "file")
	_, missingErr := Open(path+"/missing", false)
	_, fileErr := Open(path+"/file", true)
	_, belowFileErr := Open(path+"/file/backup", true)
	_, seriesErr := OpenSeries(path + "/file")
	for want, err := range map[string]error{
		"missing: missing": missingErr, "unkai backup - > FILE": fileErr,
		"not a directory": belowFileErr, "file is not a directory": seriesErr,
	} {
		if !hasText(err, want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if left := listEntries(t, path); left != "file" {
		t.Errorf("the directory has %q", left)
	}
}

func TestSecondWriterLeavesUnfinishedFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "backup")
	first := mustOpen(t, path, true)
	createEntries(t, path, firstFile+tempSuffix)
	_, err := Open(path, true)
	must(t, first.Close())
	if left := listEntries(t, path); !hasText(err, "another backup is writing") || left == "" {
		t.Errorf("got %v, and %q is left", err, left)
	}
	checkAllClosed(t, path)
}

// An update must not change a snapshot, even through a link. A script may give its own backups the same names.
func TestSnapshotIsNotOpenedForWriting(t *testing.T) {
	for _, test := range []struct {
		name, entries string
		isSnapshot    bool
	}{
		{testSnapshot, manifestName, true},
		{testSnapshot + ".2", mirrorName, true},
		{testSnapshot, manifestName + " lock", false},
		{testSnapshot, "", false},
		{"monday", manifestName, false},
	} {
		path, alias := filepath.Join(t.TempDir(), test.name), filepath.Join(t.TempDir(), "latest")
		createEntries(t, path, append(strings.Fields(test.entries), "")...)
		must(t, os.Symlink(path, alias))
		d, err := Open(alias, true)
		if err == nil {
			must(t, d.Close())
		}
		s, seriesErr := OpenSeries(alias)
		if seriesErr == nil {
			must(t, s.Close())
		}
		if (err != nil) != test.isSnapshot || hasText(seriesErr, "a saved backup") != test.isSnapshot {
			t.Errorf("%+v: got %v for a directory, and %v for a series", test, err, seriesErr)
		}
	}
}

func TestFailedFileLeavesNothing(t *testing.T) {
	d, slots := &Directory{path: t.TempDir()}, make(chan struct{}, 1)
	createEntries(t, d.path, "occupied/file")
	for name, writeErr := range map[string]error{"free": errInjected, "occupied": nil} {
		file, err := d.createDraft(name, slots, func(io.Writer) error { return writeErr })
		if err == nil {
			err = file.publish()
		}
		if left := listEntries(t, d.path); err == nil || left != "occupied" || len(slots) > 0 {
			t.Fatalf("%s: got %v, and %q and %d slots are left", name, err, left, len(slots))
		}
	}
	checkAllClosed(t, d.path)
}

func TestRemovalReportsOnlyRealFailures(t *testing.T) {
	d := &Directory{path: t.TempDir()}
	createEntries(t, d.path, "a", "b/file", "c")
	must(t, d.removeUnlessRead([]string{"missing", "a"}))
	if err := d.removeUnlessRead([]string{"b", "c"}); err == nil || listEntries(t, d.path) != "b" {
		t.Errorf("got %v, and %q is left", err, listEntries(t, d.path))
	}
	checkAllClosed(t, d.path)
}

func TestMergeLimits(t *testing.T) {
	d := &Directory{path: files{"1": {0}, "100": make([]byte, 100)}.write(t)}
	createEntries(t, d.path, "0")
	must(t, os.WriteFile(d.pathOf("49"), make([]byte, 49), 0o600))
	for _, test := range []struct {
		changes []string // The names are the sizes
		want    bool
		err     error
	}{
		{[]string{"49"}, false, nil},
		{[]string{"49", "1"}, true, nil},
		{slices.Repeat([]string{"0"}, maxChanges), false, nil},
		{slices.Repeat([]string{"0"}, maxChanges+1), true, nil},
		{[]string{"missing"}, false, os.ErrNotExist},
	} {
		var all []manifestEntry
		for _, name := range append(test.changes, "100") {
			all = append(all, manifestEntry{Name: name})
		}
		if got, err := d.needsMerge(all); got != test.want || !errors.Is(err, test.err) {
			t.Errorf("%+v: got %t, %v", test, got, err)
		}
	}
}
