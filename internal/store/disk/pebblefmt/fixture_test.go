package pebblefmt

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/rangekey"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"
)

var errInjected = errors.New("input/output error")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testDisk is a file system in memory. It counts its open files, and can fail one call.
type testDisk struct {
	vfs.FS
	open      int
	countdown int // The call at which it reaches 0 fails
}

type testFile struct {
	vfs.File
	disk *testDisk
}

// newTestDisk returns a disk that must have no open files at the end of the test.
func newTestDisk(t *testing.T) *testDisk {
	d := &testDisk{FS: vfs.NewMem()}
	t.Cleanup(func() {
		if d.open != 0 {
			t.Errorf("%d files are still open", d.open)
		}
	})
	return d
}

func (d *testDisk) fails() bool {
	d.countdown--
	return d.countdown == 0
}

// failEachCall repeats run with a failure of the first call, the second and so on, and once without a failure.
func (d *testDisk) failEachCall(run func(call int)) {
	for call := 1; d.countdown <= 0; call++ {
		d.countdown = call
		run(call)
	}
	d.countdown = 0
}

func (d *testDisk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if d.fails() {
		return nil, errInjected
	}
	f, err := d.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	d.open++
	return testFile{f, d}, nil
}

func (f testFile) ReadAt(p []byte, off int64) (int, error) {
	if f.disk.fails() {
		return 0, errInjected
	}
	return f.File.ReadAt(p, off)
}

func (f testFile) Stat() (vfs.FileInfo, error) {
	if f.disk.fails() {
		return nil, errInjected
	}
	return f.File.Stat()
}

func (f testFile) Close() error {
	f.disk.open--
	return f.File.Close()
}

// write replaces a file with data, in which the bytes at the given offsets are corrupt.
func (d *testDisk) write(t *testing.T, name string, data []byte, corrupt ...uint64) {
	f, err := d.Create(name, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(append([]byte{}, data...))
	must(t, err)
	for _, at := range corrupt {
		_, err = f.WriteAt([]byte{data[at] ^ 1}, int64(at))
		must(t, err)
	}
	must(t, f.Close())
}

func (d *testDisk) newCache(t *testing.T) *fileCache {
	c := &fileCache{fs: d, open: map[string]vfs.File{}}
	t.Cleanup(func() { c.closeFiles(0) })
	return c
}

// write is an entry of an SSTable or a WAL. The value of a range deletion is its end.
type write struct {
	kind       pebble.InternalKeyKind
	seqNum     uint64
	key, value string
	handle     *blob.Handle // Replaces the value
}

func set(key string, seqNum uint64) write {
	return write{kind: pebble.InternalKeyKindSet, seqNum: seqNum, key: key, value: fmt.Sprint(key, seqNum)}
}

func deleteRange(start, end string, seqNum uint64) write {
	return write{kind: pebble.InternalKeyKindRangeDelete, seqNum: seqNum, key: start, value: end}
}

// buildTable returns an SSTable with the writes, which must be sorted. A block size of 1 gives each its own block.
func buildTable(t *testing.T, blockSize int, writes ...write) []byte {
	var file objstorage.MemObj
	w := sstable.NewRawWriter(&file, sstable.WriterOptions{
		TableFormat: sstable.TableFormatPebblev7, BlockSize: blockSize, IndexBlockSize: 4096, DisableValueBlocks: true,
	})
	for _, e := range writes {
		key := pebble.MakeInternalKey([]byte(e.key), pebble.SeqNum(e.seqNum), e.kind)
		switch h := e.handle; {
		case e.kind == pebble.InternalKeyKindRangeDelete:
			must(t, w.EncodeSpan(rangekey.Span{
				Start: key.UserKey, End: []byte(e.value), Keys: []rangekey.Key{{Trailer: key.Trailer}},
			}))
		case h != nil:
			must(t, w.AddWithBlobHandle(key, blob.InlineHandle{
				ValueLen: h.ValueLen,
				BlockID:  h.BlockID, ValueID: h.ValueID,
			}, 0, false))
		default:
			must(t, w.Add(key, []byte(e.value), false))
		}
	}
	must(t, w.Close())
	return file.Data()
}

func layoutOf(t *testing.T, table []byte) *sstable.Layout {
	r, err := sstable.NewMemReader(table, sstable.ReaderOptions{})
	must(t, err)
	layout, err := r.Layout()
	must(t, errors.Join(err, r.Close()))
	return layout
}

// buildBlobFile returns a blob file with the given blocks of values, and the handles of the values.
func buildBlobFile(t *testing.T, blocks ...[]string) (data []byte, handles []blob.Handle) {
	var file objstorage.MemObj
	w := blob.NewFileWriter(1, &file, blob.FileWriterOptions{})
	for _, values := range blocks {
		for _, value := range values {
			handles = append(handles, w.AddValue([]byte(value)))
		}
		w.FlushForTesting()
	}
	_, err := w.Close()
	must(t, err)
	return file.Data(), handles
}

// scanAll returns the values of all versions in order, separated by spaces, and the losses.
func scanAll(t *testing.T, cfg ScanConfig) (string, []Loss) {
	s := NewScanner(cfg)
	defer s.Close()
	var values []string
	for versions := s.Next(); len(versions) > 0; versions = s.Next() {
		for _, v := range versions {
			s.ReadValue(&v, func(value []byte) bool {
				if string(v.Key) != string(versions[0].Key) || v.ValueLen() != len(value) {
					t.Errorf("key %q has a version of %q with the length %d", versions[0].Key, v.Key, v.ValueLen())
				}
				values = append(values, string(value))
				return true
			})
		}
	}
	return strings.Join(values, " "), s.Losses()
}

// keyRange returns a table of file 1 from first to last. It excludes last if isExclusive is set.
func keyRange(first, last string, isVirtual, isExclusive bool) Table {
	t := Table{
		File: 1, IsVirtual: isVirtual,
		Smallest: pebble.MakeInternalKey([]byte(first), 1, pebble.InternalKeyKindSet),
		Largest:  pebble.MakeInternalKey([]byte(last), 1, pebble.InternalKeyKindSet),
	}
	if isExclusive {
		const maxSeqNum = 1<<56 - 1
		t.Largest = pebble.MakeInternalKey([]byte(last), maxSeqNum, pebble.InternalKeyKindRangeDelete)
	}
	return t
}

// configOf returns the configuration for a scan of the tables, which are numbered from 1.
func configOf(d *testDisk, tables ...Table) ScanConfig {
	m, _ := ParseManifest(nil) // The empty manifest is incomplete.
	for i, t := range tables {
		m.Tables[uint64(i+1)], m.Sizes[t.File] = t, 1
	}
	return ScanConfig{FS: d, Manifest: m}
}
