package backup

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// buildChainFiles returns the files of a part. The word "3" is the full part of update 3, and "3.2" holds the changes
// since update 2. A word may end with a fault or with a start time.
func buildChainFiles(words string, isOldFormat bool) files {
	f := files{}
	for word := range strings.FieldsSeq(words) {
		runs, fault, _ := strings.Cut(word, "/")
		var name fileName
		_, _ = fmt.Sscanf(runs, "%d.%d", &name.update, &name.after) // A full part has one number
		h := headerOf(name.String())
		if isOldFormat {
			h.Format, h.BackupID, h.ID, h.Name = 1, 0, 0, ""
		}
		switch fault {
		case "foreign":
			h.Cluster, h.AuthRequired = "b", true
		case "renamed":
			h.Name = "part-00000.00009"
		case "part":
			h.Part = 1
		case "corrupt":
			h.Format = 0
		case "":
		default:
			h.StartedAt, _ = strconv.ParseInt(fault, 10, 64)
		}
		f[name.String()] = encodeScript(h, "")
	}
	return f
}

// describeChain returns the files of the first part in the notation of buildChainFiles. Each problem becomes one word.
func describeChain(m *Manifest) string {
	var words []string
	for _, f := range m.Files[0] {
		first, alternative, _ := strings.Cut(f.Name, " or ")
		name := parseName(first)
		word := strings.TrimSuffix(fmt.Sprint(name.update, ".", name.after), ".0")
		if alternative != "" {
			word += ".*"
		}
		for _, problem := range []string{"missing", "another", "instead", "header", "time"} {
			if strings.Contains(f.Problem, problem) {
				word += "/" + problem
			}
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

func TestChainIsRebuiltWithoutManifest(t *testing.T) {
	const lost, unused = manifestName + ": missing", "; does not fit the other files"
	path := t.TempDir()
	for _, test := range []struct{ files, chain, problems string }{
		{"1 2.1 3.2", "3.2 2.1 1", lost},
		{"1 2.1/5 3.2/1", "3.2 2.1 1", lost}, // The IDs make the times irrelevant
		{"1 3.2", "3.2 2.*/missing 1", lost},
		{"2.1", "2.1 1/missing", lost},
		{"1.1", "1.1 0/missing", lost},
		{"1 2.1 3.1", "3.1 1", lost + unused},
		{"1 2.1 2", "2", lost + unused + unused},
		{"1 2.1 2/corrupt", "2.1 1", lost + unused},
		{"1 2.1/foreign 3.2", "3.2 2.1/another 1", lost},
		{"1/foreign 2.1", "2.1 1/another", lost},
		{"1 2.1/renamed", "2.1/another 1", lost},
		{"1 2.1/part", "2.1/instead 1", lost},
		{"1 2.1/corrupt", "2.1/header 1", lost},
	} {
		d := mustOpen(t, buildChainFiles(test.files, false).overwrite(t, path), false)
		m := &d.Manifest
		if got := describeChain(m); got != test.chain || !matchesProblems(d.problems, test.problems) {
			t.Errorf("%+v: got %q and the problems %q", test, got, d.problems)
		}
		if m.Cluster != "a" || m.ID != 1 || !m.Settings.ManifestLost || m.Settings.AuthRequired {
			t.Errorf("%s: got %+v with the settings %+v", test.files, m, m.Settings)
		}
	}
}

// The manifest of formats 1 and 2 has only the newest update of each part. Here, update 3 lasts from 3000 to 3999.
func TestChainIsRebuiltInOldFormat(t *testing.T) {
	path := t.TempDir()
	for _, test := range []struct {
		newest                 int
		isComplete             bool
		files, chain, problems string
	}{
		{3, true, "1 2.1 3.2", "3.2 2.1 1", ""},
		{3, true, "1 2.1/1000 3.2/3999", "3.2 2.1 1", ""},
		{3, true, "1 2.1/999 3.2", "3.2 2.1/time 1", ""},
		{3, true, "1 2.1 3.2/2999", "3.2/time 2.1 1", ""},
		{3, true, "1 2.1 3.2/4000", "3.2/time 2.1 1", ""},
		{3, false, "1 2.1 3.2/4000", "3.2 2.1 1", ""},
		{3, true, "1/3500 3.2", "3.2 2.*/missing 1", ""},
		{3, true, "1 2.1/corrupt 3.2", "3.2 2.1/header 1", ""},
		{3, true, "1 2.1", "3.*/missing 2.1 1", ""},
		{2, true, "1 2.1 3.2", "2.1 1", ""},
		{2, false, "1 2.1 3.2", "3.2 2.1 1", ""},
		{2, false, "1 2.1 4.2", "2.1 1", "newer than the manifest"},
		{1, false, "", "1/missing", ""},
		{0, false, "", "", ""},
		{1, true, "1/corrupt", "1/header", ""},
		{3, true, "1/foreign 2.1/foreign 3.2", "3.2 2.1/another 1/another", ""},
		{3, true, "1/foreign", "1", "no file matches it"},
	} {
		f := buildChainFiles(test.files, true)
		f[manifestName] = encodeManifest(Manifest{
			Format: 2, Cluster: "a", Parts: 1, Update: 3, StartedAt: 3000, EndedAt: 3999,
			Complete: test.isComplete, NewestUpdates: []int{test.newest},
		})
		d := mustOpen(t, f.overwrite(t, path), false)
		got, problems := describeChain(&d.Manifest), d.NewIterator().corruption.Problems
		if got != test.chain || !matchesProblems(problems, test.problems) || d.Manifest.Settings != nil {
			t.Errorf("%+v: got %q, the problems %q and the settings %+v", test, got, problems, d.Manifest.Settings)
		}
	}
}
