package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
)

func TestManifestIsValidated(t *testing.T) {
	const invalid = "not a valid manifest"
	old := func(format, parts, listed int) []byte {
		return encodeManifest(Manifest{Format: format, Parts: parts, NewestUpdates: make([]int, listed)})
	}
	current := func(format, parts, listed int) []byte {
		return encodeManifest(Manifest{Format: format, Parts: parts, Files: make([][]manifestEntry, listed)})
	}
	path := t.TempDir()
	for _, test := range []struct {
		text []byte
		want string
	}{
		{old(1, 1, 1), ""},
		{old(0, 1, 1), invalid},
		{old(2, 0, 0), invalid},
		{old(2, 2, 1), invalid},
		{current(storedFormat, maxParts, maxParts), ""},
		{current(storedFormat, maxParts+1, maxParts+1), invalid},
		{current(newestFormat, 1, 1), ""},
		{current(newestFormat, 1, 2), invalid},
		{current(newestFormat+1, 1, 1), "newer release"},
		{bytes.Replace(current(3, 1, 1), []byte(`"format": 3`), []byte(`"format": 2`), 1), "checksum mismatch"},
		{bytes.Replace(old(2, 1, 1), []byte(`"run": 0`), []byte(`"run": ""`), 1), invalid},
	} {
		files{manifestName: test.text}.overwrite(t, path)
		if _, err := readManifest(filepath.Join(path, manifestName)); !hasText(err, test.want) {
			t.Errorf("%.200s: got %v, want %q", test.text, err, test.want)
		}
	}
}

// manifestVersions returns the files of a backup with two updates, and the contents that a manifest file may have.
func manifestVersions(t *testing.T) (data, versions files) {
	data, m := newBackup("0..max", "1..1")
	_, first := newBackup("0..max")
	versions = files{"previous": encodeManifest(first), "corrupt": []byte("{")}
	must(t, json.Unmarshal(versions["previous"], &first))
	m.PreviousChecksum = first.Checksum
	for name, edit := range map[string]func(*Manifest){
		"current":    func(*Manifest) {},
		"unfinished": func(m *Manifest) { m.Complete = false },
		"later":      func(m *Manifest) { m.Update = 3 },
		"shorter":    func(m *Manifest) { m.Update, m.Files = 3, first.Files },
		"foreign":    func(m *Manifest) { m.Cluster = "b" },
		"foreign 9":  func(m *Manifest) { m.Cluster, m.Update = "c", 9 },
		"rebuilt":    func(m *Manifest) { m.Reconstructed = true },
		"newer":      func(m *Manifest) { m.Format = newestFormat + 1 },
		"format 2":   func(m *Manifest) { m.Format, m.NewestUpdates = 2, []int{2} },
	} {
		version := m
		edit(&version)
		versions[name] = encodeManifest(version)
	}
	delete(data, manifestName)
	delete(data, mirrorName)
	return data, versions
}

func TestOpenChoosesManifest(t *testing.T) {
	const (
		main, mirror = manifestName + ": ", mirrorName + ": "
		foreign      = "belongs to another backup"
	)
	type options struct{ write, isEmpty bool }
	read, write := options{}, options{write: true}
	readEmpty, writeEmpty := options{isEmpty: true}, options{write: true, isEmpty: true}
	data, versions := manifestVersions(t)
	path := t.TempDir()
	for _, test := range []struct {
		main, mirror string
		options
		want     string // The name of a version, "headers", "new" or an error
		problems string
	}{
		{"current", "current", read, "current", ""},
		{"current", "previous", read, "current", ""},
		{"previous", "current", read, "current", main + foreign},
		{"current", "shorter", read, "current", mirror + foreign},
		{"shorter", "current", read, "current", main + foreign},
		{"current", "later", read, "later", main + foreign},
		{"later", "current", read, "later", mirror + foreign},
		{"unfinished", "current", read, "current", main + foreign},
		{"foreign", "foreign 9", read, "foreign", mirror + foreign},
		{"format 2", "current", read, "current", main + foreign},
		{"current", "format 2", read, "current", mirror + foreign},
		{"", "current", read, "current", main + "missing"},
		{"corrupt", "current", read, "current", main + "corrupt"},
		{"newer", "current", write, "current", main + "backup format 6"},
		{"current", "", read, "current", mirror + "missing"},
		{"unfinished", "", read, "unfinished", ""},
		{"unfinished", "corrupt", read, "unfinished", mirror + "corrupt"},
		{"rebuilt", "rebuilt", read, "rebuilt", main + "was lost"},
		{"rebuilt", "corrupt", read, "rebuilt", mirror + "corrupt"},
		{"", "", read, "headers", main + "missing"},
		{"", "", write, "headers", main + "missing"},
		{"", "format 2", read, "headers", main + "missing;" + mirror + foreign},
		{"newer", "", read, "headers", main + "backup format 6"},
		{"newer", "", write, "newer release", ""},
		{"newer", "", readEmpty, "newer release", ""},
		{"", "", readEmpty, "no backup found", ""},
		{"", "", writeEmpty, "new", ""},
		{"", "current", readEmpty, "current", main + "missing"},
		{"unfinished", "", readEmpty, "unfinished", ""},
		{"corrupt", "", readEmpty, "headers", main + "corrupt"},
	} {
		f := maps.Clone(data)
		if test.isEmpty {
			clear(f)
		}
		for name, version := range map[string]string{manifestName: test.main, mirrorName: test.mirror} {
			if version != "" {
				f[name] = versions[version]
			}
		}
		d, err := Open(f.overwrite(t, path), test.write)
		isRight := hasText(err, test.want)
		if err == nil {
			m := d.Manifest
			switch must(t, d.Close()); test.want {
			case "headers":
				isRight = m.Reconstructed
			case "new":
				isRight = m.Parts == 0
			default:
				isRight = bytes.Equal(encodeManifest(m), versions[test.want])
			}
		}
		if !isRight || !matchesProblems(d.problems, test.problems) {
			t.Errorf("%+v: got %+v, the problems %q and the error %v", test, d.Manifest, d.problems, err)
		}
		checkAllClosed(t, path)
	}
}

// A file that the manifest of update 2 does not list is never read. Only the interrupted update itself explains one.
func TestUnlistedFilesAreReported(t *testing.T) {
	path := t.TempDir()
	for _, test := range []struct {
		run        int
		isComplete bool
		isIgnored  bool
		problems   string
	}{
		{0, false, true, ""},
		{2, false, false, ""},
		{2, true, true, ""},
		{3, false, false, "newer than the manifest"},
	} {
		f, m := newBackup("0..max 1:a=1", "5..5")
		m.Complete = test.isComplete
		f.setManifest(m)
		name := fmt.Sprintf("part-00000.%05d", test.run)
		f[name] = encodeScript(headerOf(name), "0..max 1:a=2")
		it := openIterator(t, f.overwrite(t, path))
		keys, corruption := listKeys(t, it)
		isIgnored := slices.Equal(it.Ignored, []string{name})
		if keys != "1:a=1" || isIgnored != test.isIgnored || !matchesProblems(corruption.Problems, test.problems) {
			t.Errorf("%+v: got %q, the ignored files %q and the problems %q",
				test, keys, it.Ignored, corruption.Problems)
		}
	}
}
