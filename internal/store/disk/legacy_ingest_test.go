package disk

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// appendProvisionalCounts encodes counts as releases up to 0.2.0 did before an ingestion.
func appendProvisionalCounts(dst []byte, current, delta store.Counts, key []byte) []byte {
	start := len(dst)
	dst = append(appendPlainCounts(appendPlainCounts(dst, current), delta), key...)
	return append(dst[:start], layout.AppendChecksum(layout.CountsKey, dst[start:])...)
}

// listStrayFiles returns the SSTables that were never ingested.
func listStrayFiles(t *testing.T, fs vfs.FS) (out []string) {
	t.Helper()
	names, err := fs.List("store")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, incomingPrefix) {
			out = append(out, n)
		}
	}
	return out
}

// crashAfterIngestion returns the files of a store that crashed while release 0.2.0 ingested
// one record of bucket 3. If ingested is false, the crash came before Pebble accepted the SSTable.
func crashAfterIngestion(t *testing.T, ingested bool) *vfs.MemFS {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	mem := vfs.NewCrashableMem()
	e := mustOpen(t, testConfig(mem))
	defer mustClose(t, e)
	ingest := func(hash uint64, accept bool) []byte {
		path := fmt.Sprintf("store/%s%d.sst", incomingPrefix, hash)
		f, err := mem.Create(path, vfs.WriteCategoryUnspecified)
		check(err)
		w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{TableFormat: e.db.TableFormat()})
		key, rec := layout.AppendRecordKey(nil, 3, hash, []byte("k")), benchRecord(1<<16, []byte("v"))
		check(w.Set(key, store.AppendRecord(nil, []byte("k"), &rec)))
		check(w.Close())
		if accept {
			check(e.db.Ingest(t.Context(), []string{path}))
		}
		return key
	}
	one := store.Counts{Items: 1, Bytes: 2}
	ingest(1, true)
	key := ingest(2, ingested)
	check(e.db.Set(layout.CountsKey, appendProvisionalCounts(nil, one, one, key), pebble.Sync))
	dir, err := mem.OpenDir("store")
	check(err)
	check(dir.Sync())
	check(dir.Close())
	return mem.CrashClone(vfs.CrashCloneCfg{})
}

// A provisional count delta applies only if its SSTable was ingested, even if the SSTable is
// unreadable. Open removes unused files, and each start resolves the delta in the same way.
func TestOpenAfterIngestionByEarlierRelease(t *testing.T) {
	for _, c := range []struct {
		ingested, corrupt bool
		items             int64
	}{{true, false, 2}, {true, true, 2}, {false, false, 1}, {false, true, 1}} {
		t.Run(fmt.Sprintf("ingested=%v,corrupt=%v", c.ingested, c.corrupt), func(t *testing.T) {
			mem := crashAfterIngestion(t, c.ingested)
			if s := listStrayFiles(t, mem); (len(s) == 0) != c.ingested {
				t.Fatalf("stray files before Open: %v", s)
			}
			names, err := mem.List("store")
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range names {
				if c.corrupt && strings.HasSuffix(name, ".sst") {
					data, err := mem.UnsafeGetFileDataBuffer("store/" + name)
					if err != nil {
						t.Fatal(err)
					}
					data[10] ^= 1
				}
			}
			mustClose(t, mustOpen(t, testConfig(mem)))
			e := mustOpen(t, testConfig(mem))
			defer mustClose(t, e)
			if st := e.Stats(); st.Items != c.items || st.Bytes != 2*c.items {
				t.Errorf("got %+v, want %d items", st, c.items)
			}
			if s := listStrayFiles(t, mem); len(s) > 0 {
				t.Errorf("stray files: %v", s)
			}
			if !c.corrupt {
				checkCounts(t, e)
				return
			}
			var errs []error
			for _, err := range e.Scan(3) {
				errs = append(errs, err)
			}
			if !slices.ContainsFunc(errs, func(err error) bool { return err != nil }) {
				t.Error("the scan found no corruption")
			}
		})
	}
}

func appendPlainCounts(dst []byte, c store.Counts) []byte {
	for _, n := range [...]int64{c.Items, c.Tombstones, c.Promises, c.Bytes} {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(n))
	}
	return dst
}
