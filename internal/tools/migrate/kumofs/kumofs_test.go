package kumofs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/tools/migrate/records"
)

// serverFiles returns three files that Debian's Tokyo Cabinet 1.4.48 wrote. Like those of kumofs
// servers, they contain stale replicas, deleted keys and free blocks. One has 64-bit offsets, and
// another has 64-bit offsets and compressed values.
func serverFiles(t testing.TB) (paths []string) {
	paths, err := filepath.Glob("testdata/server*.tch")
	if err != nil || len(paths) != 3 {
		t.Fatal(paths, err)
	}
	return paths
}

var testOptions = Options{HasFlags: true, HasExpiry: true}

func readAll(t testing.TB, o Options, paths ...string) (map[string]records.Record, Counts) {
	t.Helper()
	r, err := Open(paths, o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}()
	out := map[string]records.Record{}
	for {
		rec, err := r.Read()
		if errors.Is(err, io.EOF) {
			return out, r.Counts
		}
		if err != nil {
			t.Fatal(err)
		}
		// Corruption can make a lookup miss a record that a scan still returns.
		if _, twice := out[string(rec.Key)]; twice && r.Counts.CorruptBytes == 0 {
			t.Errorf("%q was returned twice", rec.Key)
		}
		out[string(rec.Key)] = *rec
	}
}

// expectedRecords returns the newest version of each live key in serverFiles.
func expectedRecords() map[string]records.Record {
	out := map[string]records.Record{}
	for i := range 40 {
		key := fmt.Sprintf("key:%d", i)
		if i == 5 {
			key = "kéy 日\xff"
		} else if i%13 == 0 || i%4 == 3 {
			continue // deleted
		}
		it := kv.Item{Value: []byte(fmt.Sprintf("value of %d %s", i, strings.Repeat("x", i*7%50))), Flags: uint32(i % 3)}
		if i%2 == 0 {
			it.Expiry = int64(4000000000+i) * 1000
		}
		out[key] = records.Record{Key: []byte(key), Item: it}
	}
	return out
}

func TestReadMergesReplicas(t *testing.T) {
	want := expectedRecords()
	got, counts := readAll(t, testOptions, serverFiles(t)...)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%d items, want %d: %+v", len(got), len(want), got)
	}
	if counts.Deleted != 9 || counts.Superseded == 0 || counts.Mismatched != 0 || counts.CorruptBytes != 0 {
		t.Errorf("%+v", counts)
	}
	prefixed := testOptions
	prefixed.Prefix = "key:"
	got, counts = readAll(t, prefixed, serverFiles(t)...)
	if _, ok := got["1"]; !ok || len(got) != len(want)-1 || counts.Mismatched != 3 {
		t.Errorf("without the prefix %d, %+v", len(got), counts)
	}
	got, _ = readAll(t, Options{}, serverFiles(t)...)
	if v := got["key:2"].Value; !bytes.HasPrefix(v, []byte("\xee\x6b\x28\x02\x00\x02value of 2 ")) {
		t.Errorf("raw value = %q", v)
	}
}

// toLittleEndian converts a big-endian file to Tokyo Cabinet's default byte order.
func toLittleEndian(t testing.TB, file []byte) []byte {
	tb, err := openTable(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	out := bytes.Clone(file)
	swap := func(at int64, n int) {
		for i := range n / 2 {
			a, b := at+int64(i), at+int64(n-1-i)
			out[a], out[b] = out[b], out[a]
		}
	}
	for at := int64(40); at < 72; at += 8 {
		swap(at, 8)
	}
	for i := range int64(tb.buckets) {
		swap(headerSize+i*int64(tb.offsetSize()), tb.offsetSize())
	}
	for at := tb.firstOffset; at < tb.end; {
		b, err := tb.readBlock(&tb.scanBuf, at)
		if err != nil {
			t.Fatal(err)
		}
		if b.free {
			swap(at+1, 4)
		} else {
			swap(at+2, tb.offsetSize())
			swap(at+2+int64(tb.offsetSize()), tb.offsetSize())
			swap(at+2+2*int64(tb.offsetSize()), 2)
		}
		at += b.size
	}
	return out
}

func TestLittleEndian(t *testing.T) {
	var paths []string
	for _, path := range serverFiles(t) {
		file, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		path = filepath.Join(t.TempDir(), filepath.Base(path))
		if err := os.WriteFile(path, toLittleEndian(t, file), 0o600); err != nil {
			t.Fatal(err)
		}
		paths = append(paths, path)
	}
	if got, _ := readAll(t, testOptions, paths...); !reflect.DeepEqual(got, expectedRecords()) {
		t.Errorf("%+v", got)
	}
}

// When one file is corrupt or truncated, the other files supply its keys. Truncation does not
// resurrect deleted keys.
func TestReadToleratesOneCorruptFile(t *testing.T) {
	paths := serverFiles(t)
	file, err := os.ReadFile(paths[0])
	if err != nil {
		t.Fatal(err)
	}
	want := expectedRecords()
	first := int(binary.BigEndian.Uint64(file[64:]))
	paths[0] = filepath.Join(t.TempDir(), "damaged.tch")
	for at := first; at < len(file); at += 197 {
		for kind, corrupt := range map[string][]byte{
			"cut":   file[:at],
			"holed": append(append(bytes.Clone(file[:at]), make([]byte, min(40, len(file)-at))...), file[min(len(file), at+40):]...),
		} {
			if err := os.WriteFile(paths[0], corrupt, 0o600); err != nil {
				t.Fatal(err)
			}
			got, counts := readAll(t, testOptions, paths...)
			for key := range got {
				if _, ok := want[key]; !ok && kind == "cut" {
					t.Errorf("%s at %d: deleted key %q reappeared", kind, at, key)
				}
			}
			for key := range want {
				if _, ok := got[key]; !ok {
					t.Errorf("%s at %d: %q is lost", kind, at, key)
				}
			}
			if kind == "cut" && counts.CorruptBytes == 0 {
				t.Errorf("%s at %d: no corrupt bytes were reported", kind, at)
			}
		}
	}
}

func TestReadFailsOnIOErrorInReplica(t *testing.T) {
	// Each read from this file ends early, as if the file was truncated during the import.
	empty := bytes.NewReader(nil)
	for name, breakReads := range map[string]func(*table){
		"bucket": func(tb *table) { tb.f = empty },
		"record": func(tb *table) { tb.lookupBuf.f = empty },
		"scan":   func(tb *table) { tb.scanBuf.f, tb.scanBuf.buf = empty, nil },
	} {
		paths := serverFiles(t)
		r, err := Open(paths, testOptions)
		if err != nil {
			t.Fatal(err)
		}
		breakReads(r.tables[1])
		for err == nil {
			_, err = r.Read()
		}
		if !errors.Is(err, io.ErrUnexpectedEOF) || !strings.Contains(err.Error(), paths[1]) || r.Counts.CorruptBytes != 0 {
			t.Errorf("%s: error %v with %+v, want a read error in %s", name, err, r.Counts, paths[1])
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestOpenRejectsUnsupportedFiles(t *testing.T) {
	file, err := os.ReadFile(serverFiles(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	withByte := func(at int, b byte) []byte {
		other := bytes.Clone(file)
		other[at] = b
		return other
	}
	for want, file := range map[string][]byte{
		"not a Tokyo Cabinet database": []byte("SQLite format 3\x00"), "not a hash database": withByte(32, 1),
		"compressed by bzip2": withByte(36, optOther&4), "most of the file is missing": file[:300],
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, file, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open([]string{path}, Options{}); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

func TestIsClockAfter(t *testing.T) {
	at := func(seconds, count uint64) uint64 { return seconds<<32 | count }
	for _, x := range []struct {
		a, b uint64
		want bool
	}{
		{at(100, 1), at(90, 9), true},
		{at(103, 1), at(100, 9), false}, // Within the clock skew, the counter decides
		{at(100, 9), at(103, 1), true},
		{at(100, 5), at(100, 1<<23), true}, // The counter wrapped around
		{at(100, 5), at(100, 5), false},
	} {
		if isClockAfter(x.a, x.b) != x.want {
			t.Errorf("%x, %x", x.a, x.b)
		}
	}
}

func FuzzFile(f *testing.F) {
	for _, path := range serverFiles(f) {
		file, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(file)
		f.Add(toLittleEndian(f, file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		tb, err := openTable(bytes.NewReader(file), int64(len(file)))
		if err != nil {
			return
		}
		r := Reader{opts: testOptions, files: []*os.File{nil}, tables: []*table{tb}}
		for n := 0; ; n++ {
			if _, err := r.Read(); errors.Is(err, io.EOF) {
				return
			} else if err != nil {
				t.Fatal(err)
			}
			if n > len(file) {
				t.Fatal("Read never returns io.EOF")
			}
		}
	})
}

// A kumofs value has no index terms, even if it starts with their header.
func TestValueResemblesTerms(t *testing.T) {
	const key = "key:6"
	original := expectedRecords()[key].Value
	want := bytes.Clone(original)
	copy(want, terms.AppendExplicit(nil, []byte("user=joe")))
	file, err := os.ReadFile(serverFiles(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "server.tch")
	if err := os.WriteFile(path, bytes.ReplaceAll(file, original, want), 0o600); err != nil {
		t.Fatal(err)
	}
	got, _ := readAll(t, testOptions, path)
	if explicit, value := terms.SplitRawValue(got[key].Value); len(explicit) > 0 || !bytes.Equal(value, want) {
		t.Errorf("got the terms %q and the value %q, want only the value %q", explicit, value, want)
	}
}
