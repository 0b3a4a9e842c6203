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
	"unkai/internal/store/disk/pebblefmt"
)

// expectReason checks that err is nil for an empty reason, and otherwise contains the reason.
func expectReason(t *testing.T, name string, err error, reason string) {
	t.Helper()
	if (err == nil) != (reason == "") || !strings.Contains(fmt.Sprint(err), reason) {
		t.Errorf("%s: got %v, want %q", name, err, reason)
	}
}

// Each row changes a store that matches its synced file.
func TestPositionIsComparedWithEvidence(t *testing.T) {
	const older, foreign = "older copy", "another node"
	withoutID := func(generation uint64) func(*inspection) {
		return func(in *inspection) { in.meta.storeID, in.meta.position = 0, position{generation, 0} }
	}
	otherID := func(in *inspection) { in.meta.storeID++ }
	lostCommit := func(in *inspection) { in.meta.position.commit-- }
	reboot := func(in *inspection) { in.bootID = []byte("next boot") }
	unknownBoot := func(in *inspection) { in.bootID, in.synced.boot = nil, 0 }
	noSyncedFile := func(in *inspection) { in.synced = syncedState{} }
	lostPower := func(in *inspection) { in.lostPower = true }
	emptyWAL := func(in *inspection) { in.hasBatches = false }
	type changes = []func(*inspection)
	for _, c := range []struct {
		name          string
		changes       changes
		minGeneration uint64
		want          string
	}{
		{"intact", nil, 2, ""},
		{"lost commit", changes{lostCommit}, 2, older},
		{"unsynced commit lost in a reboot", changes{lostCommit, reboot}, 2, ""},
		{"unsynced commit lost, and no boot ID", changes{lostCommit, unknownBoot}, 2, ""},
		{"synced commit lost in a reboot", changes{lostCommit, lostCommit, reboot}, 2, older},
		{"no synced file", changes{noSyncedFile}, 2, ""},
		{"lost generation", changes{noSyncedFile}, 3, older},
		{"generation lost in a power failure", changes{noSyncedFile, lostPower}, 3, ""},
		{"other store", changes{otherID}, 2, foreign},
		{"other store that is behind", changes{otherID, lostCommit}, 2, foreign},
		{"recreated by an earlier release", changes{withoutID(2)}, 2, ""},
		{"emptied", changes{withoutID(2), emptyWAL}, 2, older},
		{"old copy from an earlier release", changes{withoutID(1)}, 0, older},
		{"an earlier release has advanced the generation", changes{withoutID(3)}, 3, ""},
		{"other store from an earlier release", changes{withoutID(3)}, 2, foreign},
	} {
		in := &inspection{bootID: []byte("boot"), hasBatches: true}
		in.meta = metadata{storeID: 1, position: position{2, 10}}
		in.synced = syncedState{1, hashBootID(in.bootID), position{2, 10}, position{2, 9}}
		for _, change := range c.changes {
			change(in)
		}
		expectReason(t, c.name, in.checkPosition(c.minGeneration), c.want)
	}
}

func TestOnlyOwnConsistentStoreIsSalvagedInPlace(t *testing.T) {
	for _, c := range []struct {
		isConsistent      bool
		syncedID, storeID uint64
		tables, blobs     []uint64
		want              bool
	}{
		{true, 1, 1, []uint64{5}, []uint64{6}, true},
		{true, 0, 1, nil, nil, true},
		{true, 1, 0, nil, nil, true},
		{true, 1, 2, nil, nil, false},
		{false, 1, 1, nil, nil, false},
		{true, 1, 1, []uint64{5, 7}, nil, false},
		{true, 1, 1, nil, []uint64{6, 7}, false},
	} {
		in := inspection{
			isConsistent: c.isConsistent, synced: syncedState{storeID: c.syncedID}, meta: metadata{storeID: c.storeID},
			files:    pebblefmt.Files{Tables: c.tables, Blobs: c.blobs},
			manifest: &pebblefmt.Manifest{Sizes: map[uint64]int64{5: 1, 6: 1}},
		}
		if got := in.isSalvageableInPlace(); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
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
		{lockFile, "", ""},
		{"lost+found/x", "x", ""},
		{"damaged-1/000002.sst", "x", ""},
		{"salvage.tmp/000002.sst", "x", ""},
		{"salvage.built/000002.sst", "x", "interrupted"},
		{"salvage.installing/000002.sst", "x", "interrupted"},
		{"thesis.txt", "", other},
		{fmt.Sprintf("marker.format-version.000001.%03d", pebble.FormatNewest), "", ""},
		{fmt.Sprintf("marker.format-version.000001.%03d", pebble.FormatNewest+1), "", "newer version"},
	} {
		in, err := inspectStore(new(nodeConfig(fileSet{"data/store/" + c.name: []byte(c.content)}.mount(t), 0)))
		if expectReason(t, c.name, err, c.want); in.isNew != (c.want == "") {
			t.Errorf("%s: the store is new: %t", c.name, in.isNew)
		}
	}
}

// encodeWAL returns a WAL with small records.
func encodeWAL(number uint32, isClosed bool, records ...[]byte) (wal []byte) {
	const wholeRecord = 5
	le := binary.LittleEndian
	for _, record := range records {
		body := append(le.AppendUint32([]byte{wholeRecord}, number), record...)
		wal = le.AppendUint32(wal, pebblefmt.MaskChecksum(crc32.Checksum(body, castagnoli)))
		wal = append(le.AppendUint16(wal, uint16(len(record))), body...)
	}
	if isClosed {
		wal = le.AppendUint32(append(wal, 0, 0, 0, 0, 0, 0, wholeRecord), number+1)
	}
	return wal
}

// encodeBatch returns a batch that sets keys, or deletes those with a nil value. With commit 0 it has no commit number.
func encodeBatch(t *testing.T, seqNum, commit uint64, values rawMetadata) []byte {
	var b pebble.Batch
	for key, value := range values {
		if value == nil {
			check(t, b.Delete([]byte(key), nil))
		} else {
			check(t, b.Set([]byte(key), value, nil))
		}
	}
	if commit > 0 {
		check(t, b.Set(positionKey, encodeNumbers(nil, positionKey, 1, commit), nil))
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
	initial := rawMetadata{
		string(formatKey): encodeFormat(cfg.Buckets), string(countsKey): appendCounts(nil, store.Counts{}),
	}
	first, oldFirst := encodeBatch(t, 10, 1, initial), encodeBatch(t, 10, 0, initial)
	closed, oldClosed := encodeWAL(8, true, first), encodeWAL(8, true, oldFirst)
	second := func(seqNum, commit uint64, key, value []byte) []byte {
		return encodeWAL(9, false, encodeBatch(t, seqNum, commit, rawMetadata{string(key): value}))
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
		{"no counts", closed, second(13, 2, countsKey, nil), corrupt, 0},
		{"no format", closed, second(13, 2, formatKey, nil), corrupt, 0},
		{"a corrupt watermark", closed, second(13, 2, watermarkKey(1), value), corrupt, 0},
	} {
		files := maps.Clone(base)
		files["data/store/000008.log"], files["data/store/000009.log"] = c.older, c.newer
		in, err := inspectStore(new(nodeConfig(files.mount(t), 0)))
		if expectReason(t, c.name, err, c.want); isDamage(err) != (err != nil) || len(in.tails) != c.tails {
			t.Errorf("%s: got %d torn tails and %#v", c.name, len(in.tails), err)
		}
	}
	base["data/store/000008.log"] = closed
	_, err := inspectStore(new(nodeConfig(base.replaceMatching("marker.format", nil).mount(t), 0)))
	if !isDamage(err) {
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
		in, err := inspectStore(new(nodeConfig(changed.mount(t), 1)))
		if expectReason(t, c.name, err, c.want); (len(in.lostBlobs) == 1) != c.isLost {
			t.Errorf("%s: the lost files are %v", c.name, in.lostBlobs)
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
		_, err := inspectStore(new(nodeConfig(c.files.mount(t), 1)))
		expectReason(t, c.want, err, c.want)
		if damage, ok := errors.AsType[*DamageError](err); !ok || damage.Missing != c.missing ||
			damage.NeedsCopy != c.needsCopy {
			t.Errorf("%s: got %#v", c.want, err)
		}
	}
}

// Only a marker from the running boot shows that the WAL cannot have lost unsynced pages.
func TestUnsyncedMarkerRevealsPowerFailure(t *testing.T) {
	for _, c := range []struct {
		marker, bootID string
		want           bool
	}{{"boot", "boot", false}, {"boot", "next boot", true}, {"", "boot", true}, {"", "", true}} {
		mem := fileSet{"data/" + unsyncedFile: []byte(c.marker)}.mount(t)
		in := inspection{dir: directory{mem, "data"}, bootID: []byte(c.bootID)}
		if err := in.checkUnsyncedMarker(); err != nil || in.lostPower != c.want {
			t.Errorf("%+v: got %t, %v", c, in.lostPower, err)
		}
	}
}
