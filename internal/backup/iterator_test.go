package backup

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// scanKeys returns the keys that a partScanner finds in the first part, or "rewrite" if it cannot read them.
func scanKeys(t *testing.T, d *Directory) string {
	t.Helper()
	s, err := d.openScanner(0, d.Manifest.Files[0])
	defer s.close()
	var words []string
	for err == nil {
		k, nextErr := s.next()
		if err = nextErr; err == nil {
			words = append(words, formatKey(k))
		}
	}
	if errors.Is(err, errMustRewrite) {
		return "rewrite"
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return strings.Join(words, " ")
}

// Each range of a file replaces the same hashes in all older files, for a restore and for an update.
func TestNewerRangesReplaceOlderKeys(t *testing.T) {
	rng, path := rand.New(rand.NewPCG(1, 1)), t.TempDir()
	for range 60 {
		model, scripts := map[uint64]string{}, make([]string, 3)
		for run := range scripts {
			for hash := rng.Uint64N(3); hash < 6; hash += rng.Uint64N(3) {
				last := hash + rng.Uint64N(3)
				scripts[run] += " " + formatRange(Range{hash, last})
				for ; hash <= last; hash++ {
					delete(model, hash)
					for _, name := range "ab"[:rng.IntN(3)] {
						model[hash] += fmt.Sprintf(" %d:%[1]d%c=%d", hash, name, run)
					}
					scripts[run] += model[hash]
				}
			}
		}
		want := strings.TrimSpace(strings.Join(slices.Sorted(maps.Values(model)), ""))
		f, _ := newBackup(scripts...)
		d := mustOpen(t, f.overwrite(t, path), false)
		got, corruption := listKeys(t, d.NewIterator())
		if scanned := scanKeys(t, d); got != want || scanned != want || len(corruption.Problems) > 0 {
			t.Fatalf("%q: restored %q (%v) and scanned %q, want %q", scripts, got, corruption.Problems, scanned, want)
		}
	}
	checkAllClosed(t, path)
}

// A restore salvages what it can from these directories. An update must not build on any of them.
func TestIrregularFiles(t *testing.T) {
	const (
		base, change  = "0..max 1:a=1 2:b=1 3:c=1", "2..3 2:b=2"
		updated, only = "1:a=1 2:b=2", "2:b=2"
		stale         = "1:a=1 2:b=2 3:c=1"
		old           = "1:a=1 2:b=1 3:c=1"
		foreign       = secondFile + ": belongs to another backup"
	)
	type damage func(files, *Manifest)
	script := func(name, script string) damage {
		return func(f files, _ *Manifest) { f[name] = encodeScript(headerOf(name), script) }
	}
	header := func(edit func(*Header)) damage {
		return func(f files, _ *Manifest) {
			h := headerOf(secondFile)
			edit(&h)
			f[secondFile] = encodeScript(h, change)
		}
	}
	flip := func(frames ...int) damage {
		return func(f files, _ *Manifest) {
			for _, i := range frames {
				f[secondFile][frameOffsets(f[secondFile])[i]+frameHeader] ^= 1
			}
		}
	}
	withoutID := func(name, script string) damage {
		return func(f files, m *Manifest) {
			h := headerOf(name)
			h.ID, h.Name, m.Files[0][2-parseName(name).update].ID = 0, "", 0
			f[name] = encodeScript(h, script)
		}
	}
	remove := func(name string) damage { return func(f files, _ *Manifest) { delete(f, name) } }
	problem := func(i int, text string) damage { return func(_ files, m *Manifest) { m.Files[0][i].Problem = text } }
	extend := func(f files, _ *Manifest) { f[secondFile] = append(f[secondFile], 0) }
	cut, oldChange := script(secondFile, change+" cut"), withoutID(secondFile, change)
	path := t.TempDir()
	for name, test := range map[string]struct {
		damage          []damage
		keys, withStale string
		problems        string
		skipped         int
	}{
		"single changes": {[]damage{script(secondFile, "changed/2:b=2 deleted/3:c=")}, updated, updated, "", 0},
		"unsorted keys":  {[]damage{script(firstFile, "0..max 3:c=1 1:a=1")}, updated, updated, "", 0},
		"old format":     {[]damage{withoutID(firstFile, base), oldChange}, updated, updated, "", 0},
		"split range":    {[]damage{withoutID(firstFile, "0..1 1:a=1 2..max")}, updated, updated, "", 0},
		"lost range":     {[]damage{withoutID(firstFile, "0..1 1:a=1 3..max")}, updated, updated, "the whole part", 0},
		"gap":            {[]damage{script(firstFile, base+" lost/10..19")}, updated, updated, "bucket 1: lost", 0},
		"extra data":     {[]damage{extend}, updated, updated, secondFile + ": has extra data", 0},
		"truncated":      {[]damage{cut}, only, stale, secondFile + ": truncated", 1},
		"missing":        {[]damage{remove(secondFile)}, "", old, secondFile + ": missing", 1},
		"empty":          {[]damage{func(f files, _ *Manifest) { f[secondFile] = nil }}, "", old, ": empty", 1},
		"bad header":     {[]damage{flip(0)}, only, stale, "valid header", 1},
		"bad frames":     {[]damage{flip(1, 3)}, only, stale, "checksum mismatch", 1},
		"bad old header": {[]damage{oldChange, flip(0)}, "", old, "valid header", 1},
		"other cluster":  {[]damage{header(func(h *Header) { h.Cluster = "b" })}, "", old, foreign, 1},
		"other prefix":   {[]damage{header(func(h *Header) { h.Prefix = []byte("b") })}, "", old, foreign, 1},
		"other size":     {[]damage{header(func(h *Header) { h.Parts = 2 })}, "", old, foreign, 1},
		"other ID":       {[]damage{header(func(h *Header) { h.ID += 2 })}, "", old, foreign, 1},
		"other part":     {[]damage{header(func(h *Header) { h.Part = 1 })}, "", old, "part 1 instead of part 0", 1},
		"known problem":  {[]damage{problem(0, "unusable")}, "", old, secondFile + ": unusable", 1},
		"wrong time":     {[]damage{problem(0, errWrongTime.Error())}, "", updated, "--allow-stale uses it", 1},
		"missing base":   {[]damage{cut, remove(firstFile)}, only, only, "truncated;" + firstFile + ": missing", 0},
		"unusable base":  {[]damage{cut, problem(1, "unusable")}, only, only, "truncated; unusable", 0},
		"skipped gap":    {[]damage{cut, script(firstFile, "0..max lost/10..19")}, only, only, "truncated", 1},
		"no files": {
			[]damage{func(f files, m *Manifest) { clear(f); m.Files[0] = nil }}, "", "",
			"no file matches it; part-00000.*: missing", 0,
		},
	} {
		f, m := newBackup(base, change)
		for _, apply := range test.damage {
			apply(f, &m)
		}
		f.setManifest(m)
		d := mustOpen(t, f.overwrite(t, path), false)
		keys, got := listKeys(t, d.NewIterator())
		if keys != test.keys || !matchesProblems(got.Problems, test.problems) || got.SkippedFiles != test.skipped {
			t.Errorf("%s: got %q and %+v", name, keys, got)
		}
		it := d.NewIterator()
		it.AllowStale = true
		keys, withStale := listKeys(t, it)
		if keys != test.withStale || len(withStale.Problems) < len(got.Problems) || withStale.SkippedFiles > 0 {
			t.Errorf("%s with AllowStale: got %q and %+v", name, keys, withStale)
		}
		if keys := scanKeys(t, d); keys != "rewrite" {
			t.Errorf("%s: an update builds on %q", name, keys)
		}
		checkAllClosed(t, path)
	}
}

func TestUpdateDoesNotBuildOnDoubtfulParts(t *testing.T) {
	for name, test := range map[string]struct {
		script          string
		isReconstructed bool
	}{
		"reconstructed manifest": {"0..5 1:a=1", true},
		"key of another part":    {"0..max max:a=1", false},
	} {
		h := headerOf(firstFile)
		h.Parts = 2
		d := &Directory{path: files{firstFile: encodeScript(h, test.script)}.write(t), Manifest: Manifest{
			Cluster: "a", Parts: 2, Reconstructed: test.isReconstructed,
			Files: [][]manifestEntry{{{Name: firstFile, ID: h.ID}}},
		}}
		if keys := scanKeys(t, d); keys != "rewrite" {
			t.Errorf("%s: an update builds on %q", name, keys)
		}
	}
}

// After an interrupted update, a backup is only as recent as its last complete update.
func TestIteratorReportsTimeOfBackup(t *testing.T) {
	for name, test := range map[string]struct {
		m             Manifest
		isInterrupted bool
	}{
		"complete":               {Manifest{Format: 2, Complete: true}, false},
		"interrupted":            {Manifest{Format: storedFormat}, true},
		"ended with gaps":        {Manifest{Format: storedFormat, EndedAt: 30}, false},
		"old format has no gaps": {Manifest{Format: 2, EndedAt: 30}, true},
		"lost manifest":          {Manifest{Reconstructed: true}, false},
	} {
		d := &Directory{Manifest: test.m}
		d.Manifest.LastCompleteAt, d.Manifest.StartedAt = 10, 20
		want := map[bool]int64{true: 10, false: 20}[test.isInterrupted]
		if it := d.NewIterator(); it.Interrupted != test.isInterrupted || it.TakenAt != want || it.StartedAt != 20 {
			t.Errorf("%s: got %+v", name, it)
		}
	}
}

// A manifest from another backup must not create that backup's users.
func TestSettingsNeedMatchingFile(t *testing.T) {
	f, m := newBackup("0..max")
	m.Settings, m.Files[0][0].ID = &Settings{N: 3}, 99
	f.setManifest(m)
	it := openIterator(t, f.write(t))
	_, corruption := listKeys(t, it)
	if it.Settings != nil || !matchesProblems(corruption.Problems, "no file matches it; another backup") {
		t.Errorf("got the settings %+v and the problems %q", it.Settings, corruption.Problems)
	}
}

func TestProblemsAreLimited(t *testing.T) {
	var it Iterator
	for range maxProblems + 1 {
		it.addProblem("stream", "garbage")
	}
	if n := len(it.corruption.Problems); n != maxProblems {
		t.Errorf("got %d problems, want %d", n, maxProblems)
	}
}

func TestIteratorLeavesNoFileOpen(t *testing.T) {
	f, _ := newBackup("0..max 1:a=1 2:b=1")
	path := f.write(t)
	it, err := OpenIterator(path)
	must(t, err)
	_, err = it.Next()
	must(t, err, it.Close())
	checkAllClosed(t, path)

	for _, dir := range []string{t.TempDir(), filepath.Join(path, "missing")} {
		if _, err := OpenIterator(dir); err == nil {
			t.Errorf("opened %s, which has no backup", dir)
		}
		checkAllClosed(t, dir)
	}
}

// A Problem names its file, so the reason omits the path.
func TestUnreadableFileReportsCause(t *testing.T) {
	f, _ := newBackup("0..max", "1..1")
	delete(f, firstFile)
	path := f.write(t)
	must(t, os.Mkdir(filepath.Join(path, firstFile), 0o700))
	_, corruption := listKeys(t, openIterator(t, path))
	if want := []Problem{{firstFile, "is a directory"}}; !slices.Equal(corruption.Problems, want) {
		t.Errorf("got %q, want %q", corruption.Problems, want)
	}
}
