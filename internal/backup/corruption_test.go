package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// files is the content of a backup directory.
type files map[string][]byte

func snapshot(t *testing.T, path string) files {
	t.Helper()
	entries, err := os.ReadDir(path)
	if err != nil {
		t.Fatal(err)
	}
	out := files{}
	for _, e := range entries {
		if e.Name() == lockName {
			continue
		}
		if out[e.Name()], err = os.ReadFile(filepath.Join(path, e.Name())); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

func (f files) names() []string { return slices.Sorted(maps.Keys(f)) }

func (f files) write(t *testing.T) string {
	t.Helper()
	path := t.TempDir()
	for name, data := range f {
		if err := os.WriteFile(filepath.Join(path, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

func openIterator(t *testing.T, path string) *Iterator {
	t.Helper()
	d, err := Open(path, false)
	if err != nil {
		t.Fatal(err)
	}
	return d.NewIterator()
}

// readAll returns the readable keys, and the problems as text.
func readAll(c *Iterator) (keys map[uint64]kv.Listed, problems string) {
	keys = map[uint64]kv.Listed{}
	for {
		k, err := c.Next()
		if errors.Is(err, io.EOF) {
			return keys, ""
		}
		if err != nil {
			return keys, err.Error()
		}
		keys[k.Hash] = *k
	}
}

// checkSalvage fails if a key is wrong, or if one is missing from a part that is not exempt.
func (c *fakeCluster) checkSalvage(t *testing.T, what string, got map[uint64]kv.Listed, exempt func(part int) bool) {
	t.Helper()
	for h, k := range got {
		if !reflect.DeepEqual(k, c.keys[h]) {
			t.Fatalf("%s: restored %s = %.20q, want %.20q", what, k.Key, k.Item.Value, c.keys[h].Item.Value)
		}
	}
	for h, k := range c.keys {
		if _, ok := got[h]; !ok && !exempt(int(h>>60)) {
			t.Fatalf("%s: %s in part %d was not restored", what, k.Key, h>>60)
		}
	}
}

func (c *fakeCluster) mutate(rng *rand.Rand, n int) {
	for range n {
		if i := rng.IntN(350); rng.IntN(3) == 0 {
			delete(c.keys, hashOf(i))
		} else {
			c.set(i, fmt.Sprint(rng.Uint32()))
		}
	}
}

// addChangeFiles updates a backup as release 0.8.0 did. Its change files replace keys of the older files.
func (c *fakeCluster) addChangeFiles(t *testing.T, path string) {
	t.Helper()
	u := &Updater{Source: c.source(), Dir: mustOpen(t, path, true), Settings: c.settings}
	must(t, u.startUpdate())
	for part, existing := range u.Dir.Manifest.Files {
		stored, err := u.Dir.openScanner(part, existing)
		must(t, err)
		name := fileName{part: part, update: u.Dir.Manifest.Update, after: parseName(existing[0].Name).update}
		changes := changeWriter{progress: &partProgress{updater: u}}
		f, file, err := u.writeDraft(name, func(out *Writer) error {
			changes.out = out
			return changes.compare(t.Context(), u.Source, Request{Part: part}, stored)
		})
		stored.close()
		must(t, err)
		u.counts[part] = changes.counts
		if !changes.hasRange {
			must(t, file.discard())
			continue
		}
		must(t, file.publish())
		u.stagePart(part, append([]manifestEntry{f}, existing...))
	}
	must(t, u.finishUpdate(), u.Dir.Close())
}

// newHistory returns a cluster and its backup after several updates. It also returns unrelated
// backups: earlier versions, a fork, another backup of the cluster, and one of another cluster.
func newHistory(t *testing.T, rng *rand.Rand) (c *fakeCluster, current files, others []files) {
	c, path := newCluster(300), t.TempDir()
	for i := range 4 {
		c.mutate(rng, 25)
		c.settings = &Settings{N: 3, Throttle: int64(i)}
		if i < 2 {
			c.mustBackUp(t, path)
		} else {
			c.addChangeFiles(t, path)
		}
		others = append(others, snapshot(t, path))
	}
	current, others = others[3], others[:3]
	for i, id := range []string{"a", "a", "b"} {
		other, path := newCluster(320), t.TempDir()
		if other.id, other.settings = id, (&Settings{N: 5}); i == 0 {
			path = others[2].write(t)
		}
		other.mutate(rng, 300)
		other.mustBackUp(t, path)
		others = append(others, snapshot(t, path))
	}
	return c, current, others
}

// corruptRandomly changes a directory in one random way, and returns the names that it touched.
func (f files) corruptRandomly(rng *rand.Rand, others []files) (how string, touched []string) {
	names, other := f.names(), others[rng.IntN(len(others))]
	name, second := names[rng.IntN(len(names))], names[rng.IntN(len(names))]
	if rng.IntN(5) == 0 {
		name = []string{manifestName, mirrorName}[rng.IntN(2)]
	}
	foreign := other.names()[rng.IntN(len(other))]
	if other[name] != nil {
		foreign = name
	}
	data := bytes.Clone(f[name])
	switch how = []string{"empty", "truncate", "delete", "flip", "swap", "copy", "replace", "add", "splice", "append"}[rng.IntN(10)]; how {
	case "empty":
		f[name] = nil
	case "truncate":
		f[name] = data[:rng.IntN(len(data))]
	case "delete":
		delete(f, name)
	case "flip":
		data[rng.IntN(len(data))] ^= 1 << rng.IntN(8)
		f[name] = data
	case "swap":
		f[name], f[second] = f[second], data
		return how, []string{name, second}
	case "copy":
		f[name] = f[second]
	case "replace":
		f[name] = other[foreign]
	case "add":
		name = other.names()[rng.IntN(len(other))]
		f[name] = other[name]
	case "splice": // this file's first frames, then another file's last frames
		at, from := frameOffsets(data), frameOffsets(other[foreign])
		f[name] = append(data[:at[rng.IntN(len(at))]], other[foreign][from[rng.IntN(len(from))]:]...)
	case "append":
		f[name] = append(data, other[foreign]...)
	}
	return how, []string{name}
}

// frameOffsets returns where the frames of a file or stream start.
func frameOffsets(data []byte) []int {
	offsets := []int{0}
	for at := 0; data[0] == kindHeader; offsets = append(offsets, at) {
		if at += frameHeader + int(data[at+1]) + int(data[at+2])<<8 + int(data[at+3])<<16 + frameTrailer; at >= len(data) {
			break
		}
	}
	return offsets
}

// After any corruption of a directory, a restore returns exactly the data or names the file. It
// never returns a wrong key or setting, and salvages all other parts. The next backup repairs the
// directory.
func TestCorruptDirectory(t *testing.T) {
	testenv.SkipIfShort(t)
	rng := rand.New(rand.NewPCG(1, 1))
	c, intact, others := newHistory(t, rng)
	dir := t.TempDir()
	for i := range 200 {
		f := maps.Clone(intact)
		how, touched := f.corruptRandomly(rng, others)
		what, path := fmt.Sprint("case ", i, ": ", how, touched), f.overwrite(t, dir)
		all := openIterator(t, path)
		got, problems := readAll(all)
		c.checkSalvage(t, what, got, func(part int) bool {
			return slices.ContainsFunc(touched, func(name string) bool {
				return partName.MatchString(name) && parseName(name).part == part && strings.Contains(problems, name)
			})
		})
		if problems != "" && !slices.ContainsFunc(touched, func(name string) bool { return strings.Contains(problems, name) }) {
			t.Fatalf("%s: the file is not named: %s", what, problems)
		}
		if !reflect.DeepEqual(all.Settings, c.settings) {
			t.Fatalf("%s: settings %+v", what, all.Settings)
		}
		if i%8 == 0 {
			c.mustBackUp(t, path)
			c.checkBackup(t, path)
			if ignored := openIterator(t, path).Ignored; len(ignored) > 0 {
				t.Fatalf("%s: the update left %q", what, ignored)
			}
		}
	}
}

func (c *fakeCluster) stream(t *testing.T) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := c.source().WriteStream(t.Context(), &b, nil, c.settings); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// splitSections splits a stream at its headers.
func splitSections(stream []byte) (out [][]byte) {
	end := len(stream)
	for _, at := range slices.Backward(frameOffsets(stream)) {
		if stream[at] == kindHeader {
			out, end = append(out, stream[at:end:end]), at
		}
	}
	slices.Reverse(out)
	return out
}

// After any corruption of a stream, a restore returns exactly the data or reports a problem. It
// never returns a wrong key or setting, and salvages all other parts.
func TestCorruptStream(t *testing.T) {
	testenv.SkipIfShort(t)
	rng, c, other := rand.New(rand.NewPCG(2, 2)), newCluster(300), newCluster(320)
	c.settings, other.settings = &Settings{N: 3, AuthRequired: true}, &Settings{N: 5}
	other.mutate(rng, 300)
	intact, foreign := splitSections(c.stream(t)), splitSections(other.stream(t))
	for i := range 500 {
		s, at := slices.Clone(intact), rng.IntN(len(intact))
		data, offsets := bytes.Clone(s[at]), frameOffsets(s[at])
		exempt := func(part int) bool { return part+1 == at }
		how := []string{"cut", "truncate", "delete", "flip", "swap", "copy", "replace", "drop frame", "splice"}[rng.IntN(9)]
		switch frame := rng.IntN(len(offsets)); how {
		case "cut":
			s = append(s[:at], data[:rng.IntN(len(data))])
			exempt = func(part int) bool { return part+1 >= at }
		case "truncate":
			s[at] = data[:rng.IntN(len(data))]
		case "delete":
			s[at] = nil
		case "flip":
			data[rng.IntN(len(data))] ^= 1 << rng.IntN(8)
			s[at] = data
		case "swap":
			second := rng.IntN(len(s))
			s[at], s[second] = s[second], data
		case "copy":
			s[at] = s[rng.IntN(len(s))]
		case "replace":
			if s[at] = foreign[at]; at == 0 { // no part matches this manifest
				exempt = func(int) bool { return true }
			}
		case "drop frame":
			s[at] = slices.Delete(data, offsets[frame], append(offsets, len(data))[frame+1])
		case "splice":
			if at > 0 {
				s[at] = append(data[:offsets[frame]], foreign[at][frameOffsets(foreign[at])[frame]:]...)
			}
		}
		what, all := fmt.Sprint("case ", i, ": ", how, " section ", at), NewStreamIterator("stream", bytes.NewReader(bytes.Join(s, nil)))
		got, problems := readAll(all)
		c.checkSalvage(t, what, got, func(part int) bool { return exempt(part) && strings.Contains(problems, "stream: ") })
		switch s := all.Settings; {
		case s == nil && len(got) == 0 && problems != "":
		case s == nil || !s.AuthRequired || s.ManifestLost && problems == "":
			t.Fatalf("%s: settings %+v, problems %q", what, s, problems)
		}
	}
}

// One bad byte costs the keys of one frame, not those of the whole file.
func TestSalvageWithinFile(t *testing.T) {
	testenv.SkipIfShort(t)
	c, path := newCluster(300), t.TempDir()
	inPart := 0
	for i := range 300 {
		if hashOf(i)>>60 == 3 {
			c.set(i, strings.Repeat("v", targetFrameSize/2))
			inPart++
		}
	}
	c.mustBackUp(t, path)
	const name = "part-00003.00001"
	intact := snapshot(t, path)
	for at := 0; at < len(intact[name]); at += 37 + at/2 {
		data := bytes.Clone(intact[name])
		data[at] ^= 4
		if err := os.WriteFile(filepath.Join(path, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
		got, problems := readAll(openIterator(t, path))
		if lost := len(c.keys) - len(got); lost > inPart/4 || !strings.Contains(problems, name) {
			t.Fatalf("byte %d: lost %d of the part's %d keys: %s", at, lost, inPart, problems)
		}
	}
}

// Without its change file, a part's older file would restore a deleted key.
func TestStaleFilesNeedPermission(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.mustBackUp(t, path)
	delete(c.keys, hashOf(7))
	c.addChangeFiles(t, path)
	if err := os.Remove(filepath.Join(path, fileName{int(hashOf(7) >> 60), 2, 1}.String())); err != nil {
		t.Fatal(err)
	}
	for _, allow := range []bool{false, true} {
		all := openIterator(t, path)
		all.AllowStale = allow
		got, problems := readAll(all)
		if _, back := got[hashOf(7)]; back != allow || problems == "" || (all.corruption.SkippedFiles == 1) == allow {
			t.Errorf("AllowStale %v: deleted key restored: %v, withheld %d, problems %q", allow, back, all.corruption.SkippedFiles, problems)
		}
	}
}

// Without both manifests, file headers identify the backup and preserve AuthRequired.
func TestLostManifests(t *testing.T) {
	testLostManifests(t, true)
	testLostManifests(t, false)
}

func testLostManifests(t *testing.T, authRequired bool) {
	c, path := newCluster(300), t.TempDir()
	c.settings = &Settings{AuthRequired: authRequired}
	c.mustBackUp(t, path)
	c.mutate(rand.New(rand.NewPCG(3, 3)), 10)
	c.mustBackUp(t, path)
	f, other := snapshot(t, path), t.TempDir()
	newCluster(500).mustBackUp(t, other)
	const foreign = "part-00000.00001"
	f[foreign], f[manifestName] = snapshot(t, other)[foreign], []byte("{")
	delete(f, mirrorName)
	path = f.write(t)
	all := openIterator(t, path)
	got, problems := readAll(all)
	c.checkSalvage(t, "salvage", got, func(part int) bool { return part == 0 })
	if !strings.Contains(problems, manifestName) || !strings.Contains(problems, foreign) ||
		!all.Settings.ManifestLost || all.Settings.AuthRequired != authRequired {
		t.Errorf("settings %+v, problems %q", all.Settings, problems)
	}
	if n := c.mustBackUp(t, path); int(n) != len(c.keys) {
		t.Errorf("reread %d of %d keys", n, len(c.keys))
	}
	c.checkBackup(t, path)
}

// The checksum protects the manifest, so the loss of the checksum itself must not go unnoticed.
func TestManifestNeedsItsChecksum(t *testing.T) {
	path := t.TempDir()
	newCluster(1).mustBackUp(t, path)
	var m Manifest
	if err := json.Unmarshal(snapshot(t, path)[manifestName], &m); err != nil {
		t.Fatal(err)
	}
	m.Checksum, m.NewestUpdates = "", make([]int, m.Parts)
	for m.Format = 1; m.Format <= newestFormat; m.Format++ {
		text, err := json.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		_, err = readManifest(filepath.Join(files{manifestName: text}.write(t), manifestName))
		if (err == nil) != (m.Format < storedFormat) {
			t.Errorf("format %d: got %v", m.Format, err)
		}
	}
}

// A part may lose its files together with the manifests. Nothing then lists those files, but the part is missing.
func TestEachMissingPartIsReported(t *testing.T) {
	c, path := newCluster(100), t.TempDir()
	c.mustBackUp(t, path)
	for _, part := range []int{0, 7, parts - 1} {
		f := snapshot(t, path)
		maps.DeleteFunc(f, func(name string, _ []byte) bool {
			return !strings.HasPrefix(name, "part-") || parseName(name).part == part
		})
		got, problems := readAll(openIterator(t, f.write(t)))
		c.checkSalvage(t, "salvage", got, func(other int) bool { return other == part })
		if !strings.Contains(problems, missingPart(part).File) {
			t.Errorf("part %d is missing, but the problems are %q", part, problems)
		}
	}
}

// An update can stop at any fsync. Each part is then restored in its old or its new state.
func TestCrashDuringUpdate(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, format := range []int{2, storedFormat} {
		rng := rand.New(rand.NewPCG(4, 4))
		c, f, _ := newHistory(t, rng)
		if format == 2 {
			f = f.downgrade(t)
		}
		old, path := maps.Clone(c.keys), f.write(t)
		c.mutate(rng, 150)
		var crashes []files
		before, lock := fsync, make(chan struct{}, 1)
		fsync = func(*os.File) error {
			lock <- struct{}{}
			defer func() { <-lock }()
			crash := files{}
			entries, err := os.ReadDir(path)
			for _, e := range entries {
				if data, err := os.ReadFile(filepath.Join(path, e.Name())); err == nil { // workers rename files concurrently
					crash[e.Name()] = data
				}
			}
			crashes = append(crashes, crash)
			return err
		}
		c.mustBackUp(t, path)
		fsync = before
		for i, crash := range crashes {
			crash.overwrite(t, path)
			got, problems := readAll(openIterator(t, path))
			if problems != "" {
				t.Fatalf("format %d, crash %d: %s", format, i, problems)
			}
			for part := range uint64(parts) {
				only := func(keys map[uint64]kv.Listed) map[uint64]kv.Listed {
					keys = maps.Clone(keys)
					maps.DeleteFunc(keys, func(h uint64, _ kv.Listed) bool { return h>>60 != part })
					return keys
				}
				if !reflect.DeepEqual(only(got), only(old)) && !reflect.DeepEqual(only(got), only(c.keys)) {
					t.Fatalf("format %d, crash %d: part %d is neither old nor new", format, i, part)
				}
			}
			if i%6 == 0 {
				c.mustBackUp(t, path)
				c.checkBackup(t, path)
			}
		}
	}
}

// downgrade returns the same backup in format 2. Each update lasts one second.
func (f files) downgrade(t *testing.T) files {
	t.Helper()
	var m Manifest
	if err := json.Unmarshal(f[manifestName], &m); err != nil {
		t.Fatal(err)
	}
	out := files{}
	old := Manifest{
		Format: 2, Cluster: m.Cluster, Parts: m.Parts, Update: m.Update, ID: m.ID, Complete: true,
		StartedAt: int64(m.Update) * 1000, EndedAt: int64(m.Update)*1000 + 999,
	}
	for part, listed := range m.Files {
		old.NewestUpdates = append(old.NewestUpdates, parseName(listed[0].Name).update)
		for _, entry := range listed {
			data := f[entry.Name]
			var b bytes.Buffer
			w, err := NewWriter(&b, &Header{
				Format: 1, Cluster: m.Cluster, Part: part, Parts: m.Parts,
				StartedAt: int64(parseName(entry.Name).update) * 1000,
			})
			offsets := append(frameOffsets(data), len(data))
			for i := 1; i+1 < len(offsets) && err == nil; i++ {
				frame := data[offsets[i] : offsets[i+1]-frameTrailer]
				if frame[0] == kindFooter {
					err = json.Unmarshal(frame[frameHeader:], &w.footer)
					w.footer.FramesChecksum = 0
					err = errors.Join(err, w.Close(0))
				} else {
					w.frame = append(w.frame, frame...)
					err = w.flushFrame()
				}
			}
			if err != nil {
				t.Fatal(err)
			}
			out[entry.Name] = b.Bytes()
		}
	}
	var err error
	if out[manifestName], err = json.Marshal(&old); err != nil {
		t.Fatal(err)
	}
	return out
}

// Formats 1 and 2 get the same guarantees, except against files from the same cluster and part.
// An update converts them by rereading every key.
func TestCorruptOldFormat(t *testing.T) {
	testenv.SkipIfShort(t)
	rng := rand.New(rand.NewPCG(5, 5))
	c, current, others := newHistory(t, rng)
	intact, foreign := current.downgrade(t), others[len(others)-1].downgrade(t)
	dir := intact.write(t)
	c.checkBackup(t, dir)
	for i := range 120 {
		f := maps.Clone(intact)
		f[mirrorName] = intact[manifestName] // corruptRandomly may choose it
		how, touched := f.corruptRandomly(rng, []files{foreign})
		delete(f, mirrorName)
		copiedInPart := slices.ContainsFunc(intact.names(), func(name string) bool {
			return name != touched[0] && parseName(name).part == parseName(touched[0]).part && bytes.Equal(f[touched[0]], intact[name])
		})
		if how == "splice" || copiedInPart || slices.Contains(touched, mirrorName) {
			continue
		}
		what, path := fmt.Sprint("case ", i, ": ", how, touched), f.overwrite(t, dir)
		got, problems := readAll(openIterator(t, path))
		c.checkSalvage(t, what, got, func(part int) bool {
			return slices.ContainsFunc(touched, func(name string) bool {
				n := parseName(name)
				return n.update > 0 && n.part == part &&
					strings.Contains(problems, fmt.Sprintf("-%05d.%05d", n.part, n.update))
			})
		})
		if i%20 == 0 {
			if n := c.mustBackUp(t, path); int(n) != len(c.keys) {
				t.Fatalf("%s: reread %d of %d keys", what, n, len(c.keys))
			}
			c.checkBackup(t, path)
		}
	}
}

// In formats 1 and 2, only its time reveals a file from a later backup of the same cluster.
func TestOldFormatFileWithWrongTime(t *testing.T) {
	c, path := newCluster(100), t.TempDir()
	c.mustBackUp(t, path)
	f := snapshot(t, path).downgrade(t)
	f[manifestName] = bytes.Replace(f[manifestName], []byte(`"ended":1999`), []byte(`"ended":999`), 1)
	for allow, want := range map[bool]int{false: 0, true: 100} {
		all := openIterator(t, f.write(t))
		all.AllowStale = allow
		if got, problems := readAll(all); len(got) != want || !strings.Contains(problems, "part-00003.00001") {
			t.Errorf("AllowStale %v: %d keys, problems %q", allow, len(got), problems)
		}
	}
}

// A scan must find every kind of frame that a Reader understands.
func TestScanFindsEveryFrameKind(t *testing.T) {
	for i := range 256 {
		kind := byte(i)
		var frame bytes.Buffer
		w := &Writer{w: &frame}
		w.startFrame(kind)
		if err := w.flushFrame(); err != nil {
			t.Fatal(err)
		}
		intact := &frameReader{r: bytes.NewReader(frame.Bytes())}
		if _, err := intact.newPartReader(Header{}).Next(); strings.Contains(fmt.Sprint(err), "unknown frame kind") {
			continue
		}
		corrupt := &frameReader{r: io.MultiReader(strings.NewReader("garbage"), &frame)}
		if got, _ := corrupt.scanToFrame(); got != kind {
			t.Errorf("the scan skips a frame of kind %q", kind)
		}
	}
}
