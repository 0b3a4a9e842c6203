package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/salvage"
)

// expectReason checks that err is nil for an empty reason, and otherwise contains the reason.
func expectReason(t *testing.T, name string, err error, reason string) {
	t.Helper()
	if (err == nil) != (reason == "") || !strings.Contains(fmt.Sprint(err), reason) {
		t.Errorf("%s: got %v, want %q", name, err, reason)
	}
}

// A store is created only among files that an interrupted creation or an earlier store may have left.
func TestDirectoryWithoutManifestMarker(t *testing.T) {
	const noMarker, other = "the manifest marker is missing", "does not contain an Unkai store"
	for _, c := range []struct{ name, content, want string }{
		{"000002.log", "", ""},
		{"000002.log", "x", noMarker},
		{"000002.sst", "", noMarker},
		{"000002.blob", "", noMarker},
		{"000002.log.dbtmp", "x", ""},
		{"MANIFEST-000001", "x", ""},
		{"ballast-0", "x", ""},
		{layout.LockFile, "", ""},
		{"lost+found/x", "x", ""},
		{"damaged-1/000002.sst", "x", ""},
		{"salvage.tmp/000002.sst", "x", ""},
		{"salvage.built/000002.sst", "x", "interrupted"},
		{"salvage.installing/000002.sst", "x", "interrupted"},
		{"thesis.txt", "", other},
		{fmt.Sprintf("marker.format-version.000001.%03d", pebble.FormatNewest), "", ""},
		{fmt.Sprintf("marker.format-version.000001.%03d", pebble.FormatNewest+1), "", "newer version"},
	} {
		in, err := salvage.Inspect(nodeConfig(fileSet{"data/store/" + c.name: []byte(c.content)}.mount(t), 0).Files())
		if expectReason(t, c.name, err, c.want); in.IsNew != (c.want == "") {
			t.Errorf("%s: the store is new: %t", c.name, in.IsNew)
		}
	}
}

// encodeWAL returns a WAL with small records.
func encodeWAL(number uint32, isClosed bool, records ...[]byte) (wal []byte) {
	const wholeRecord = 5
	le := binary.LittleEndian
	for _, record := range records {
		body := append(le.AppendUint32([]byte{wholeRecord}, number), record...)
		wal = le.AppendUint32(wal, pebblefmt.MaskChecksum(crc32.Checksum(body, layout.Castagnoli)))
		wal = append(le.AppendUint16(wal, uint16(len(record))), body...)
	}
	if isClosed {
		wal = le.AppendUint32(append(wal, 0, 0, 0, 0, 0, 0, wholeRecord), number+1)
	}
	return wal
}

// encodeBatch returns a batch that sets keys, or deletes those with a nil value. With commit 0 it has no commit number.
func encodeBatch(t *testing.T, seqNum, commit uint64, values layout.RawMetadata) []byte {
	var b pebble.Batch
	for key, value := range values {
		if value == nil {
			check(t, b.Delete([]byte(key), nil))
		} else {
			check(t, b.Set([]byte(key), value, nil))
		}
	}
	if commit > 0 {
		check(t, b.Set(layout.PositionKey, layout.EncodeNumbers(nil, layout.PositionKey, 1, commit), nil))
	}
	repr := bytes.Clone(b.Repr())
	binary.LittleEndian.PutUint64(repr, seqNum)
	return repr
}

// Each row gives a new store two WALs. The first batch usually initializes the store, and ends before sequence
// number 13, or before 12 without a commit number.
func TestWALsMustFormOneHistory(t *testing.T) {
	mem := fileSet{}.mount(t)
	cfg := nodeConfig(mem, 0)
	mustClose(t, mustOpen(t, cfg))
	base := readFileSet(t, mem).replaceMatching(".log", nil).replaceMatching("synced", nil)
	initial := layout.RawMetadata{
		string(layout.FormatKey): layout.EncodeFormat(cfg.Buckets),
		string(layout.CountsKey): layout.EncodeCounts(nil, store.Counts{}),
	}
	first, oldFirst := encodeBatch(t, 10, 1, initial), encodeBatch(t, 10, 0, initial)
	closed, oldClosed := encodeWAL(8, true, first), encodeWAL(8, true, oldFirst)
	second := func(seqNum, commit uint64, key, value []byte) []byte {
		return encodeWAL(9, false, encodeBatch(t, seqNum, commit, layout.RawMetadata{string(key): value}))
	}
	key, value := recordKeyOf("k"), []byte("v")
	next, zeros := second(13, 2, key, value), make([]byte, 100)
	const missing, invalid, corrupt = "writes before 000009.log are missing", "invalid batch", "metadata is corrupt"
	for _, c := range []struct {
		name         string
		older, newer []byte
		want         string
		tails        int
	}{
		{"consecutive commits", closed, next, "", 0},
		{"a commit is missing", closed, second(13, 3, key, value), missing, 0},
		{"the older WAL is emptied", nil, next, missing, 0},
		{"earlier release, consecutive", oldClosed, second(12, 0, key, value), "", 0},
		{"earlier release, a write is missing", oldClosed, second(13, 0, key, value), missing, 0},
		{"a batch without a header", closed, encodeWAL(9, false, first[:5]), invalid, 0},
		{"a truncated batch", closed, encodeWAL(9, false, first[:len(first)-1]), invalid, 0},
		{"an empty key", closed, second(13, 2, nil, value), "", 0},
		{"the older WAL is not closed", encodeWAL(8, false, first), next, "000008.log is corrupt", 0},
		{"the older WAL is torn", closed[:20], nil, "000008.log is corrupt", 0},
		{"the older WAL is unused", nil, encodeWAL(9, false, first), "", 0},
		{"the older WAL has only padding", zeros, encodeWAL(9, false, first), "", 1},
		{"the newer WAL is padded", closed, slices.Concat(next, zeros), "", 0},
		{"the newer WAL is torn", closed, next[:len(next)-1], "", 1},
		{"no counts", closed, second(13, 2, layout.CountsKey, nil), corrupt, 0},
		{"no format", closed, second(13, 2, layout.FormatKey, nil), corrupt, 0},
		{"a corrupt watermark", closed, second(13, 2, layout.WatermarkKey(1), value), corrupt, 0},
	} {
		files := maps.Clone(base)
		files["data/store/000008.log"], files["data/store/000009.log"] = c.older, c.newer
		in, err := salvage.Inspect(nodeConfig(files.mount(t), 0).Files())
		if expectReason(t, c.name, err, c.want); salvage.IsDamage(err) != (err != nil) || len(in.Tails) != c.tails {
			t.Errorf("%s: got %d torn tails and %#v", c.name, len(in.Tails), err)
		}
	}
	base["data/store/000008.log"] = closed
	_, err := salvage.Inspect(nodeConfig(base.replaceMatching("marker.format", nil).mount(t), 0).Files())
	if !salvage.IsDamage(err) {
		t.Errorf("without a format marker: got %v", err)
	}
}

// Pebble deletes the blob files that the manifest does not list. One of them may have replaced a lost one.
func TestUnlistedBlobFileMayReplaceLostOne(t *testing.T) {
	files := newTinyStore(t)
	blobs := files.pathsWithSuffix(".blob")
	intact := files[blobs[0]]
	for _, c := range []struct {
		name     string
		isLost   bool
		unlisted []byte
		want     string
	}{
		{"a file is lost", true, nil, ""},
		{"a file is unlisted", false, intact, ""},
		{"a file is lost, and an incomplete one is unlisted", true, intact[:100], ""},
		{"a file is lost, and a complete one is unlisted", true, intact, "does not list 000999.blob"},
	} {
		changed := maps.Clone(files)
		if c.isLost {
			delete(changed, blobs[0])
		}
		if c.unlisted != nil {
			changed["data/store/000999.blob"] = c.unlisted
		}
		in, err := salvage.Inspect(nodeConfig(changed.mount(t), 1).Files())
		if expectReason(t, c.name, err, c.want); (len(in.LostBlobs) == 1) != c.isLost {
			t.Errorf("%s: the lost files are %v", c.name, in.LostBlobs)
		}
	}
}

// NeedsCopy tells an operator whether Salvage needs free space, and the message includes the cause.
func TestDamageErrorDescribesDamage(t *testing.T) {
	files := newTinyStore(t)
	table := files.pathsWithSuffix(".sst")[0]
	for _, c := range []struct {
		files              fileSet
		want               string
		missing, needsCopy bool
	}{
		{files.replaceMatching("/store/", nil), "missing or empty", true, false},
		{files.replaceMatching(".log", nil), "older copy", false, false},
		{files.replaceMatching(table, nil), ".sst is missing", false, true},
		{files.replaceMatching(table, fileSet{table: nil}), ".sst has 0 bytes instead of", false, true},
		{files.replaceMatching(table, fileSet{table: make([]byte, len(files[table]))}), "unreadable: ", false, true},
		{files.replaceMatching("/MANIFEST", nil), " is missing", false, true},
	} {
		_, err := salvage.Inspect(nodeConfig(c.files.mount(t), 1).Files())
		expectReason(t, c.want, err, c.want)
		if damage, ok := errors.AsType[*salvage.DamageError](err); !ok || damage.Missing != c.missing ||
			damage.NeedsCopy != c.needsCopy {
			t.Errorf("%s: got %#v", c.want, err)
		}
	}
}
