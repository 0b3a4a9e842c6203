package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/base/scratch"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/routes"
	"unkai/internal/tools/migrate/records"
)

var testTable = &routes.Table{
	Seed: 7, Buckets: make([][]int, 16), Namespaces: []routes.Namespace{{Prefix: "g", HashTags: true}},
}

// randomRecords returns records with every field of a backup. They repeat keys, and some values exceed a buffer.
func randomRecords(count int) (all []*records.Record) {
	rng := rand.New(rand.NewPCG(1, 2))
	text := bytes.Repeat([]byte("secret"), spillBytes)
	item := func() kv.Item {
		it := kv.Item{Flags: rng.Uint32(), Expiry: rng.Int64() - 1<<62, CAS: rng.Uint64()}
		it.Stale, it.Won = rng.IntN(2) == 0, rng.IntN(2) == 0
		if size := []int{0, 10, 1000, spillBytes / 2, 3 * spillBytes}[rng.IntN(5)]; size > 0 {
			it.Value = text[:size]
		}
		return it
	}
	for range count {
		key := fmt.Sprintf("%c{%d}%d", "gk"[rng.IntN(2)], rng.IntN(20), rng.IntN(5))
		r := &records.Record{Key: []byte(key), Item: item()}
		for range rng.IntN(3) {
			r.Siblings = append(r.Siblings, item())
		}
		all = append(all, r)
	}
	return all
}

func partitionOf(r *records.Record) uint64 {
	return ring.NewSpace(testTable.Seed, 16).Hash(testTable.RecordOf(r.Key)) >> (64 - partitionBits)
}

func sortByPartition(all []*records.Record) []*records.Record {
	return slices.SortedStableFunc(slices.Values(all), func(a, b *records.Record) int {
		return cmp.Compare(partitionOf(a), partitionOf(b))
	})
}

type testSorter struct {
	*Sorter
	notes []string
}

// newTestSorter returns a Sorter whose input ends with endErr.
func newTestSorter(t *testing.T, dir string, input []*records.Record, endErr error) *testSorter {
	next := func() (*records.Record, error) {
		if len(input) == 0 {
			return nil, endErr
		}
		r := input[0]
		input = input[1:]
		return r, nil
	}
	s := new(testSorter)
	s.Sorter = NewSorter(next, testTable, dir, func(note string) { s.notes = append(s.notes, note) })
	t.Cleanup(s.Close)
	return s
}

func (s *testSorter) readAll(ctx context.Context) (all []*records.Record, _ error) {
	for {
		r, err := s.Read(ctx)
		if err != nil {
			return all, err
		}
		all = append(all, r)
	}
}

// The records before an error of the input are returned too.
func TestSorterReturnsRecordsInTargetOrder(t *testing.T) {
	for _, endErr := range []error{io.EOF, errors.New("injected")} {
		input := randomRecords(200)
		s := newTestSorter(t, t.TempDir(), input, endErr)
		got, err := s.readAll(t.Context())
		if !errors.Is(err, endErr) || !reflect.DeepEqual(got, sortByPartition(input)) || len(s.notes) > 0 {
			t.Errorf("got %d of %d records, the notes %q and %v", len(got), len(input), s.notes, err)
		}
	}
}

// Without space for all records, the Sorter uses several runs. Records with the same key keep their order.
func TestSorterWorksWithoutSpace(t *testing.T) {
	for name, c := range map[string]struct {
		dir  string
		free int64
	}{
		"small disk":        {t.TempDir(), 2 << 20},
		"full disk":         {t.TempDir(), 0},
		"missing directory": {filepath.Join(t.TempDir(), "missing"), 1 << 30},
	} {
		input := randomRecords(200)
		s := newTestSorter(t, c.dir, input, io.EOF)
		s.spool.freeSpace = func(string) (int64, error) { return c.free, nil }
		first, err := s.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var used int64
		for i := range s.partitions {
			used += s.partitions[i].file.size
		}
		rest, err := s.readAll(t.Context())
		got := sortByPartition(append([]*records.Record{first}, rest...))
		if !errors.Is(err, io.EOF) || !reflect.DeepEqual(got, sortByPartition(input)) || used > c.free/2 {
			t.Errorf("%s: got %d of %d records and %v, with files of %d bytes", name, len(got), len(input), err, used)
		}
		if len(s.notes) != 1 || !strings.Contains(s.notes[0], c.dir) {
			t.Errorf("%s: got the notes %q", name, s.notes)
		}
	}
}

func TestTemporaryFilesArePrivateAndVerified(t *testing.T) {
	dir := t.TempDir()
	s := newTestSorter(t, dir, randomRecords(50), io.EOF)
	s.fillSortedRun()
	if names, err := os.ReadDir(dir); len(names) > 0 || err != nil {
		t.Errorf("the directory has %v, %v", names, err)
	}
	i := slices.IndexFunc(s.partitions[:], func(p partition) bool { return p.file.hasChunks() })
	file := s.partitions[i].file.file
	data, err := io.ReadAll(io.NewSectionReader(file, 0, s.partitions[i].file.size))
	if err != nil || len(data) == 0 || bytes.Contains(data, []byte("secret")) {
		t.Fatalf("the file has %d bytes, which must be encrypted: %v", len(data), err)
	}
	if _, err := file.WriteAt([]byte{^data[100]}, 100); err != nil {
		t.Fatal(err)
	}
	if _, err := s.readAll(t.Context()); !strings.Contains(err.Error(), "temporary file") {
		t.Errorf("after a corruption: got %v", err)
	}
}

// A failed write or fsync ends the sorted run.
func TestSorterKeepsRecordsAfterFailedWrite(t *testing.T) {
	input := randomRecords(200)
	s := newTestSorter(t, t.TempDir(), input, io.EOF)
	broken, err := scratch.Create(t.TempDir(), maxUnsyncedBytes)
	if err != nil {
		t.Fatal(err)
	}
	broken.Close()
	for i := range s.partitions {
		s.partitions[i].file.file = broken
	}
	s.fillSortedRun()
	if _, read := s.Progress(); read >= int64(len(input)) {
		t.Errorf("the first run has all %d records", read)
	}
	got, err := s.readAll(t.Context())
	if !errors.Is(err, io.EOF) || !reflect.DeepEqual(sortByPartition(got), sortByPartition(input)) {
		t.Errorf("got %d of %d records and %v", len(got), len(input), err)
	}
	if len(s.notes) != 1 || !strings.Contains(s.notes[0], os.ErrClosed.Error()) {
		t.Errorf("got the notes %q", s.notes)
	}
}

func TestSorterStopsWhenInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got, err := newTestSorter(t, t.TempDir(), randomRecords(5), io.EOF).readAll(ctx); !errors.Is(err, ctx.Err()) {
		t.Errorf("got %d records and %v", len(got), err)
	}
}

// appendRecord must encode every field of an item.
func TestSorterKnowsAllFieldsOfAnItem(t *testing.T) {
	if n := reflect.TypeFor[kv.Item]().NumField(); n != 6 {
		t.Errorf("an item has %d fields: update appendRecord and randomRecords", n)
	}
}
