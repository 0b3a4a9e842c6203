package disk

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/salvage"
)

// encodeTable returns an SSTable with one block for each key. The keys must be sorted.
func encodeTable(t *testing.T, seqNum pebble.SeqNum, keys, values [][]byte) []byte {
	dir := layout.Directory{FS: vfs.NewMem(), Path: ""}
	f, err := dir.FS.Create("table", vfs.WriteCategoryUnspecified)
	check(t, err)
	w := sstable.NewRawWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
		TableFormat: pebble.FormatValueSeparation.MaxTableFormat(), BlockSize: 1,
	})
	for i, key := range keys {
		check(t, w.Add(pebble.MakeInternalKey(key, seqNum, pebble.InternalKeyKindSet), values[i], false))
	}
	check(t, w.Close())
	data, err := dir.ReadFile("table")
	check(t, err)
	return data
}

func readAll(t *testing.T, cfg Config) (*salvage.Reader, []salvage.StoredRecord) {
	t.Helper()
	r, err := salvage.OpenReader(cfg.Files())
	check(t, err)
	t.Cleanup(r.Close)
	var all []salvage.StoredRecord
	for rec, ok := r.Next(); ok; rec, ok = r.Next() {
		all = append(all, rec)
	}
	return r, all
}

// Without a manifest, obsolete SSTables are read too. A version in the last level has lost its sequence number, so
// only its content can show that it is the newer one.
func TestReaderChoosesNewestVersion(t *testing.T) {
	inEpoch := func(epoch kv.Epoch, r store.Record) store.Record {
		r.Epoch = epoch
		return r
	}
	old, recent, corrupt := itemAt(1, 10), itemAt(2, 10), store.Record{}
	for _, c := range []struct {
		name               string
		upper, lower, want store.Record
		lowerSeqNum        pebble.SeqNum
	}{
		{"the sequence numbers decide", old, recent, old, 10},
		{"a higher ballot in the last level", old, recent, recent, 0},
		{"a lower ballot in the last level", recent, old, recent, 0},
		{"the same ballot in the last level", old, itemAt(1, 5), old, 0},
		{"a higher ballot of an earlier epoch", inEpoch(2, old), recent, inEpoch(2, old), 0},
		{"a promise after a purge", promiseAt(3), recent, promiseAt(3), 0},
		{"the newest version is corrupt", corrupt, old, corrupt, 0},
		{"the older version is corrupt", old, corrupt, old, 0},
	} {
		table := func(seqNum pebble.SeqNum, r store.Record) []byte {
			value := store.AppendRecord(nil, []byte("k"), &r)
			return encodeTable(t, seqNum, [][]byte{recordKeyOf("k")}, [][]byte{value})
		}
		files := fileSet{
			"data/store/000001.sst": table(20, c.upper),
			"data/store/000002.sst": table(c.lowerSeqNum, c.lower),
		}
		_, all := readAll(t, nodeConfig(files.mount(t), 0))
		isCorrupt := c.want.Kind() == store.KindNone
		if len(all) != 1 || !isSameRecord(all[0].Record, c.want) || all[0].IsUnreadable != isCorrupt {
			t.Errorf("%s: got %+v", c.name, all)
		}
	}
}

// In an intact store, the order of the writes decides, whatever their ballots.
func TestReaderOfIntactStoreFollowsWriteOrder(t *testing.T) {
	s := openSmallStore(t)
	s.put("k", itemAt(4, 10))
	check(t, s.db.Flush())
	s.put("k", itemAt(5, 10))
	s.compactAll()
	s.put("k", itemAt(1, 10))
	check(t, errors.Join(s.RaiseMinBallot(2, 7), s.SetWatermark(3, historyWatermark), s.Close()))
	cfg := s.cfg
	cfg.Buckets = 0 // Any count is accepted
	r, all := readAll(t, cfg)
	if len(all) != 1 || !isSameRecord(all[0].Record, itemAt(1, 10)) || all[0].Bucket != 1 {
		t.Errorf("got %+v", all)
	}
	if r.Buckets() != s.cfg.Buckets || r.MinBallot(2) != 7 || r.Watermark(3) != historyWatermark {
		t.Errorf("got the metadata %+v", r.Metadata())
	}
	if reason, err := salvage.FindDamage(cfg.Files()); reason != "" || err != nil {
		t.Errorf("got the damage %q, %v", reason, err)
	}
}

// A reader finds the records in the result of an interrupted salvage. It reads only the current manifest.
func TestReaderFindsCurrentFiles(t *testing.T) {
	files, salvaged := newTinyStore(t), fileSet{}
	for path, data := range files {
		salvaged[strings.Replace(path, "/store/", "/store/salvage.built/", 1)] = data
	}
	files["data/store/MANIFEST-000999"] = nil
	for name, files := range map[string]fileSet{"salvaged": salvaged, "a later manifest": files} {
		if _, all := readAll(t, nodeConfig(files.mount(t), 1)); len(all) != len(tinyRecords) {
			t.Errorf("%s: got %d records", name, len(all))
		}
	}
}

// A reader rejects another bucket count, also if the store is damaged, and then closes its files.
func TestReaderChecksBucketCountOfDamagedStore(t *testing.T) {
	handles := &handleCountingFS{FS: newTinyStore(t).replaceMatching("/MANIFEST", nil).mount(t)}
	cfg := nodeConfig(handles, 1)
	cfg.Buckets++
	_, err := salvage.OpenReader(cfg.Files())
	if !errors.Is(err, layout.ErrBucketCountMismatch) || handles.open.Load() != 0 {
		t.Errorf("got %v, and %d files are open", err, handles.open.Load())
	}
}

// A loss names all buckets whose records may be affected. Lost index entries are no loss of records.
func TestReaderReportsLostBuckets(t *testing.T) {
	var keys, values [][]byte
	for b := range kv.Bucket(5) {
		keys = append(keys, layout.AppendRecordKey(nil, b, 1, []byte("k")))
	}
	for hash := range uint64(3) {
		keys = append(keys, layout.AppendTermKey(nil, new(new(store.Term).Entry(hash))))
	}
	for i := range keys {
		values = append(values, itemAt(uint64(30*i+1), 30).Item.Value)
	}
	table := encodeTable(t, 10, keys, values)
	for _, c := range []struct {
		corruptKey int
		want       []salvage.Loss
	}{
		{0, []salvage.Loss{{Reason: "000001.sst is corrupt", First: 0, Last: 1}}},
		{3, []salvage.Loss{{Reason: "000001.sst is corrupt", First: 2, Last: 4}}},
		{4, []salvage.Loss{{Reason: "000001.sst is corrupt", First: 3, Last: math.MaxUint16}}},
		{6, nil},
	} {
		data := bytes.Clone(table)
		data[bytes.Index(data, values[c.corruptKey])] ^= 1
		r, _ := readAll(t, nodeConfig(fileSet{"data/store/000001.sst": data}.mount(t), 0))
		if got := r.Losses(); !slices.Equal(got, c.want) {
			t.Errorf("key %d is corrupt: got %v, want %v", c.corruptKey, got, c.want)
		}
	}
	files := newTinyStore(t)
	r, _ := readAll(t, nodeConfig(files.replaceMatching(".sst", nil).mount(t), 1))
	if got := r.Losses(); len(got) != 2 || !strings.HasSuffix(got[1].Reason, ".sst is missing") {
		t.Errorf("without the SSTables of the metadata and the records: got %v", got)
	}
}

// Open accepts a store with a corrupt value or block. salvage.FindDamage finds them, and Rebuild removes the block.
func TestFindDamageReadsAllRecords(t *testing.T) {
	s := openSmallStore(t, func(cfg *Config) { *cfg = withInlineValues(*cfg) })
	for i := range uint64(8) {
		s.put(fmt.Sprint(i), itemAt(30*i+1, blockSize))
	}
	s.compactAll()
	mustClose(t, s.Engine)
	handles := &handleCountingFS{FS: s.files}
	cfg := s.cfg
	cfg.FS = handles
	expectDamage := func(want string) {
		t.Helper()
		got, err := salvage.FindDamage(cfg.Files())
		if !strings.HasSuffix(got, want) || (got == "") != (want == "") || err != nil || handles.open.Load() != 0 {
			t.Errorf("got %q, %v and %d open files, want %q", got, err, handles.open.Load(), want)
		}
	}
	names, err := s.dir.List()
	check(t, err)
	name := pebblefmt.TableName(slices.Max(pebblefmt.ClassifyFiles(names).Tables)) // The records follow the metadata
	table, err := s.files.UnsafeGetFileDataBuffer(s.dir.Join(name))
	check(t, err)
	table[len(table)/2] ^= 1
	expectDamage(".sst is corrupt")
	if report, err := Rebuild(cfg); err != nil || !report.Rebuilt || report.Records < 6 || report.Records > 7 {
		t.Errorf("got %+v, %v", report, err)
	}
	expectDamage("")

	s.Engine = mustOpen(t, s.cfg)
	s.put("corrupt", itemAt(1, 10))
	s.corruptRecord("corrupt")
	mustClose(t, s.Engine)
	expectDamage("a record is corrupt")
	cfg.DropUnreadable = true
	if report, err := Rebuild(cfg); err != nil || report.Unreadable != 0 || report.Records < 6 {
		t.Errorf("got %+v, %v", report, err)
	}
	expectDamage("")
}

// A copy has all records and index entries, also if it needs several batches. On a full disk it fails, and leaves
// the store as it was.
func TestRebuildCopiesEverything(t *testing.T) {
	const keys, valueLen = 5, copyBatchBytes / 2
	s := openSmallStore(t, func(cfg *Config) { cfg.MemTableBytes = 4 << 20 })
	s.SetIndexer(byValue)
	for i := range uint64(keys) {
		s.put(fmt.Sprint(i), itemAt(i+1, valueLen))
	}
	check(t, errors.Join(s.SetGeneration(3), s.RaiseMinBallot(2, 7), s.SetWatermark(2, historyWatermark), s.Close()))

	cfg := s.cfg
	cfg.ReserveBytes = 1000
	s.files.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 999, TotalBytes: 1 << 40})
	if _, err := Rebuild(cfg); !salvage.IsOutOfSpace(err) || hasFile(s.dir, salvage.TempDir) {
		t.Errorf("on a full disk: got %v, and the copy remains: %t", err, hasFile(s.dir, salvage.TempDir))
	}
	s.files.TestingSetDiskUsage(vfs.DiskUsage{})
	_, err := Rebuild(cfg)
	check(t, err)
	s.Engine = mustOpen(t, cfg)
	for i := range uint64(keys) {
		s.expectRecord(fmt.Sprint(i), itemAt(i+1, valueLen))
	}
	if found, err := countCandidates(s.Engine); found != keys || err != nil || s.Generation() != 3 {
		t.Errorf("got %d index entries and generation %d: %v", found, s.Generation(), err)
	}
	if s.MinBallot(2) != 7 || s.Watermark(2) != historyWatermark {
		t.Errorf("got minimum ballot %v and watermark %v", s.MinBallot(2), s.Watermark(2))
	}
}

// A store that lacks only its last writes keeps its files, but not its checkpoint.
func TestSalvageInPlace(t *testing.T) {
	files := newTinyStore(t)
	mem := files.replaceMatching(".log", nil).mount(t)
	report, err := Salvage(nodeConfig(mem, 1))
	want := (salvage.Report{Reason: report.Reason, Records: 3})
	if report != want || report.Reason == "" || err != nil {
		t.Errorf("got %+v, %v", report, err)
	}
	_, err = salvage.Inspect(nodeConfig(mem, 1).Files())
	if err != nil || len(syncedFiles(t, mem).pathsWithSuffix(layout.CheckpointFile)) > 0 {
		t.Errorf("the store is still damaged, or has its checkpoint: %v", err)
	}
	report, err = Rebuild(nodeConfig(files.replaceMatching(".sst", nil).mount(t), 1))
	if !strings.HasSuffix(report.Reason, ".sst is missing") || err != nil {
		t.Errorf("Rebuild reports %+v, %v", report, err)
	}
	if _, err := openEngine(nodeConfig(files.replaceMatching(".sst", nil).mount(t), 1), true); !salvage.IsDamage(err) {
		t.Errorf("a store without its SSTable was accepted in place: %v", err)
	}
}

func TestMeasureSpace(t *testing.T) {
	const capacity, reserve = 4000, 1000
	files := fileSet{}
	sizes := map[string]int{"1.sst": 100, "2.blob": 20, "3.log": 3, "ballast-0": 50, "salvage.tmp/1.sst": 7}
	for name, size := range sizes {
		files["data/store/"+name] = make([]byte, size)
	}
	resumable := maps.Clone(files)
	resumable["data/store/salvage.built/"] = nil
	for _, c := range []struct {
		name      string
		files     fileSet
		available uint64
		want      salvage.SpaceUsage
	}{
		{"too little space", files, 900, salvage.SpaceUsage{Data: 120, Free: 957, CopyShortfall: 123 + reserve - 957}},
		{"enough space", files, 2000, salvage.SpaceUsage{Data: 120, Free: 2057, CopyShortfall: 0}},
		{"the copy exists", resumable, 900, salvage.SpaceUsage{Data: 120, Free: 957, CopyShortfall: 0}},
		{"no directory", nil, 900, salvage.SpaceUsage{Data: 0, Free: 900, CopyShortfall: 0}},
	} {
		mem := c.files.mount(t)
		mem.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: c.available, TotalBytes: capacity})
		got, err := salvage.MeasureSpace(nodeConfig(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpGetDiskUsage {
				return nil
			}
			_, err := mem.Stat(op.Path) // A real file system needs an existing path
			return err
		})), 0).Files())
		if got != c.want || err != nil {
			t.Errorf("%s: got %+v, %v, want %+v", c.name, got, err, c.want)
		}
	}
	if salvage.IsOutOfSpace(syscall.EIO) {
		t.Error("more space is expected to fix an I/O error")
	}
}
