package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

// This file builds small parts and directories from scripts. A script is a sequence of these words:
//
//	3..7              a range; the hash "max" is the last one
//	3:a=x             the key a with the hash 3; the value "big" fills a frame, and "cas" has a CAS unique
//	changed/3:a=x     an individually changed key; deleted/3:a= is a deleted one
//	progress/5        a progress frame
//	unavailable/3..7  a Gap with that cause; saved/3..7 is an unavailable one with earlier data
//	error             the end of the part, with an error frame
//	cut               the end of the part, without a footer
//
// A bucket has ten hashes.

var errInjected = errors.New("injected failure")

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// hasText reports whether the message of err contains want. An empty want requires a nil error.
func hasText(err error, want string) bool {
	if err == nil || want == "" {
		return err == nil && want == ""
	}
	return strings.Contains(err.Error(), want)
}

func scanHash(text string) uint64 {
	if text == "max" {
		return math.MaxUint64
	}
	hash, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(err)
	}
	return hash
}

func scanRange(text string) Range {
	first, last, _ := strings.Cut(text, "..")
	return Range{scanHash(first), scanHash(last)}
}

func scanKey(text string) *kv.Listed {
	hash, rest, _ := strings.Cut(text, ":")
	name, value, _ := strings.Cut(rest, "=")
	k := &kv.Listed{Hash: scanHash(hash), Key: []byte(name), Item: kv.Item{Value: []byte(value)}}
	switch value {
	case "big":
		k.Item.Value = make([]byte, targetFrameSize)
	case "cas":
		k.Item.CAS = 7
	}
	return k
}

func scanGap(word string) *Gap {
	cause, text, _ := strings.Cut(word, "/")
	r := scanRange(text)
	g := &Gap{First: r.First, Last: r.Last, Bucket: int(r.First / 10), Cause: GapCause(cause)}
	if cause == "saved" {
		g.Cause, g.HasEarlierData = GapUnavailable, true
	}
	return g
}

func formatHash(hash uint64) string {
	if hash == math.MaxUint64 {
		return "max"
	}
	return fmt.Sprint(hash)
}

func formatRange(r Range) string { return formatHash(r.First) + ".." + formatHash(r.Last) }

func formatKey(k *kv.Listed) string {
	value := string(k.Item.Value)
	if len(value) == targetFrameSize {
		value = "big"
	}
	return fmt.Sprintf("%s:%s=%s", formatHash(k.Hash), k.Key, value)
}

func formatGap(g *Gap) string {
	if g.HasEarlierData {
		return "saved/" + formatRange(g.Range())
	}
	return string(g.Cause) + "/" + formatRange(g.Range())
}

// writeScript writes a part, and stops at the first error.
func writeScript(to io.Writer, h Header, script string) error {
	w, err := NewWriter(to, &h)
	for word := range strings.FieldsSeq(script) {
		switch kind, rest, hasKind := strings.Cut(word, "/"); {
		case err != nil:
		case word == "error":
			return w.CloseWithError(errors.New("too few replicas"))
		case word == "cut":
			return w.flushFrame()
		case kind == "changed" || kind == "deleted":
			err = writeChange(w, scanKey(rest), kind == "deleted")
		case kind == "progress":
			err = w.WriteProgress(scanHash(rest))
		case hasKind:
			err = w.WriteGap(scanGap(word))
		case strings.Contains(word, ".."):
			err = w.WriteRange(scanRange(word))
		default:
			err = w.WriteKey(scanKey(word))
		}
	}
	if err != nil {
		return err
	}
	return w.Close(5)
}

func encodeScript(h Header, script string) []byte {
	var b bytes.Buffer
	if err := writeScript(&b, h, script); err != nil {
		panic(err)
	}
	return b.Bytes()
}

// listKeys returns an Iterator's keys in the notation of scripts, sorted by name.
func listKeys(t *testing.T, it *Iterator) (string, CorruptionError) {
	t.Helper()
	var keys []*kv.Listed
	k, err := it.Next()
	for ; err == nil; k, err = it.Next() {
		keys = append(keys, k)
	}
	corruption := new(CorruptionError)
	if !errors.Is(err, io.EOF) && (!errors.As(err, &corruption) || len(corruption.Problems) == 0) {
		t.Fatal(err)
	}
	must(t, it.Close())
	slices.SortStableFunc(keys, func(a, b *kv.Listed) int { return bytes.Compare(a.Key, b.Key) })
	var words []string
	for _, k := range keys {
		words = append(words, formatKey(k))
	}
	return strings.Join(words, " "), *corruption
}

// matchesProblems reports whether each problem contains its piece of want. Semicolons separate the pieces.
func matchesProblems(got []Problem, want string) bool {
	pieces := strings.FieldsFunc(want, func(r rune) bool { return r == ';' })
	return slices.EqualFunc(got, pieces, func(p Problem, piece string) bool {
		return strings.Contains(p.String(), strings.TrimSpace(piece))
	})
}

// The files of the first updates of a backup with one part.
const (
	firstFile  = "part-00000.00001"
	secondFile = "change-00000.00002.00001"
	thirdFile  = "change-00000.00003.00002"
)

// headerOf returns the header of a file in a backup with one part. Each update lasts one second.
func headerOf(name string) Header {
	run := parseName(name).update
	return Header{
		Format: storedFormat, Cluster: "a", Parts: 1, StartedAt: int64(run) * 1000,
		BackupID: 1, ID: uint64(2*run + 1), Name: name,
	}
}

// newBackup returns a complete backup with one part. It has one update and one file for each script.
func newBackup(scripts ...string) (files, Manifest) {
	f, runs := files{}, len(scripts)
	m := Manifest{
		Format: storedFormat, Cluster: "a", Parts: 1, ID: 1, Update: runs, Complete: true,
		StartedAt: int64(runs) * 1000, EndedAt: int64(runs)*1000 + 999, Files: make([][]manifestEntry, 1),
	}
	for i, script := range scripts {
		h := headerOf(fileName{update: i + 1, after: i}.String())
		f[h.Name] = encodeScript(h, script)
		m.Files[0] = slices.Insert(m.Files[0], 0, manifestEntry{Name: h.Name, ID: h.ID})
	}
	f.setManifest(m)
	return f, m
}

// encodeManifest adds a checksum if the manifest's format has one.
func encodeManifest(m Manifest) []byte {
	if m.Format >= storedFormat {
		m.Checksum = zeroChecksum
	}
	text, err := json.MarshalIndent(&m, "", "  ")
	if err != nil {
		panic(err)
	}
	return replaceChecksum(text, zeroChecksum, sha256Hex(text))
}

func (f files) setManifest(m Manifest) {
	f[manifestName] = encodeManifest(m)
	f[mirrorName] = f[manifestName]
}

// overwrite makes a directory hold exactly these files. It is faster than write, because it creates few files.
func (f files) overwrite(t *testing.T, path string) string {
	t.Helper()
	must(t, os.MkdirAll(path, 0o700))
	before := snapshot(t, path)
	for name := range before {
		if _, ok := f[name]; !ok {
			must(t, os.Remove(filepath.Join(path, name)))
		}
	}
	for name, data := range f {
		if old, ok := before[name]; !ok || !bytes.Equal(old, data) {
			file, err := os.OpenFile(filepath.Join(path, name), os.O_WRONLY|os.O_CREATE, 0o600)
			must(t, err)
			_, err = file.Write(data)
			must(t, err, file.Truncate(int64(len(data))), file.Close())
		}
	}
	return path
}

func mustOpen(t *testing.T, path string, write bool) *Directory {
	t.Helper()
	d, err := Open(path, write)
	must(t, err)
	return d
}

// checkAllClosed fails if the process has an open file below path. It finds none on systems without /proc.
func checkAllClosed(t *testing.T, path string) {
	t.Helper()
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasPrefix(target, path) {
			t.Fatalf("%s is still open", target)
		}
	}
}

// replaceFsync calls sync instead of fsync until the test ends.
func replaceFsync(t *testing.T, sync func(*os.File) error) {
	before := fsync
	t.Cleanup(func() { fsync = before })
	fsync = sync
}

// fault fails one call in a sequence, and lets the later ones succeed. Calls are numbered from 1.
type fault struct{ at, calls int }

func (f *fault) next() error {
	if f.calls++; f.calls == f.at {
		return errInjected
	}
	return nil
}

func (f *fault) Write(p []byte) (int, error) {
	if err := f.next(); err != nil {
		return 0, err
	}
	return len(p), nil
}

// failEachCall repeats an operation, and fails its first call of the fault, then its second, and so on. The
// operation must return each failure, and must succeed without one.
func failEachCall(t *testing.T, operation func(*fault) error) {
	t.Helper()
	for at := 1; ; at++ {
		f := &fault{at: at}
		err := operation(f)
		if f.calls < at && at > 1 {
			must(t, err)
			return
		}
		if !errors.Is(err, errInjected) {
			t.Fatalf("call %d of %d was to fail, but the result is %v", at, f.calls, err)
		}
	}
}
