package pebblefmt

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
)

// encodeEdit encodes numbers as varints, and strings with their length.
func encodeEdit(fields ...any) (b []byte) {
	for _, field := range fields {
		switch field := field.(type) {
		case int:
			b = binary.AppendUvarint(b, uint64(field))
		case string:
			b = append(binary.AppendUvarint(b, uint64(len(field))), field...)
		}
	}
	return b
}

func parseEdits(t *testing.T, edits ...[]byte) (*Manifest, error) {
	log, _ := manifestLog.build(t, edits...)
	return ParseManifest(log.Data)
}

const keyTrailer = "\x01\x00\x00\x00\x00\x00\x00\x00" // A set with the sequence number 0

// validEdits has one tag in each edit.
var validEdits = [][]byte{
	encodeEdit(1, "comparer"),
	encodeEdit(tagMinUnflushedWAL, 300),
	encodeEdit(tagLastSeqNum, 9),
	encodeEdit(tagNewPlainTable, 0, 10, 100, keyTrailer, "b"+keyTrailer, 1, 9),
	encodeEdit(tagNewPlainTable, 0, 11, 110, "short", "short", 1, 2),
	encodeEdit(tagDeletedTable, 0, 11),
	encodeEdit(tagNewBackingFile, 12, 120),
	encodeEdit(tagNewTable, 6, 13, 130, "", "", 3, 4,
		6, "\x01\x02", /* creation time */
		attributeVirtual, 12, attributeBlobReferences, 1, 2, 20, 99, 21, 99, attributeEnd),
	encodeEdit(tagNewBlobFile, 20, 20, 200, 1, 1),
	encodeEdit(tagNewBlobFile, 21, 21, 210, 1, 1),
	encodeEdit(tagNewBlobFile, 20, 22, 220, 1, 1), // A rewrite, which precedes the deletion of its input
	encodeEdit(tagDeletedBlobFile, 20, 20),
	encodeEdit(tagDeletedBlobFile, 21, 21),
}

func TestManifestAppliesItsEdits(t *testing.T) {
	key := func(k string) pebble.InternalKey { return pebble.InternalKey{UserKey: []byte(k), Trailer: 1} }
	want := &Manifest{
		MinUnflushedWAL: 300,
		LastSeqNum:      9,
		Tables: map[uint64]Table{
			10: {File: 10, Smallest: key(""), Largest: key("b"), MinSeqNum: 1, MaxSeqNum: 9},
			13: {File: 12, IsVirtual: true, MinSeqNum: 3, MaxSeqNum: 4, BlobIDs: []uint64{20, 21}},
		},
		Blobs: map[uint64]Blob{20: {File: 22}},
		Sizes: map[uint64]int64{10: 100, 11: 110, 12: 120, 13: 130, 20: 200, 21: 210, 22: 220},
	}
	for _, edits := range [][][]byte{validEdits, {bytes.Join(validEdits, nil)}} {
		if got, err := parseEdits(t, edits...); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
	}
}

// An invalid edit ends the manifest with an error, and the earlier edits remain.
func TestInvalidEditIsRejected(t *testing.T) {
	invalid := [][]byte{
		encodeEdit(99),
		append(encodeEdit(tagMinUnflushedWAL), bytes.Repeat([]byte{0xff}, 11)...),
		encodeEdit(tagNewTable, 6, 13, 130, "", "", 3, 4, attributeBlobReferences, 1, math.MaxInt),
	}
	for _, edit := range validEdits {
		for n := 1; n < len(edit); n++ {
			invalid = append(invalid, edit[:n])
		}
	}
	for _, edit := range invalid {
		m, _ := ParseManifest(nil)
		if m.applyEdit(edit) == nil {
			t.Errorf("the edit %x was accepted", edit)
		}
	}
	m, err := parseEdits(t, encodeEdit(tagLastSeqNum, 1), invalid[0], encodeEdit(tagLastSeqNum, 2))
	if err == nil || m.LastSeqNum != 1 {
		t.Errorf("got %+v and %v", m, err)
	}
}

// A manifest is incomplete if it has no edit, or has a table with later writes than it has recorded.
func TestIncompleteManifestIsRejected(t *testing.T) {
	for _, edits := range [][][]byte{nil, {validEdits[3], encodeEdit(tagLastSeqNum, 8)}} {
		if _, err := parseEdits(t, edits...); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%x: got %v", edits, err)
		}
	}
}

func FuzzVersionEdit(f *testing.F) {
	f.Add([]byte{tagNewBlobFile, 7, 9, 1, 1, 1, tagDeletedBlobFile, 7, 7})
	f.Add([]byte{tagNewTable, 6, 5, 1, 1, 'a', 1, 'b', 0, 0, attributeBlobReferences, 1, 1, 7, 1, attributeEnd})
	f.Fuzz(func(t *testing.T, edit []byte) {
		m, _ := ParseManifest(nil)
		if err := m.applyEdit(edit); err == nil && len(m.Blobs)+len(m.Tables) > len(edit)/6 {
			t.Errorf("%d files in %d bytes", len(m.Blobs)+len(m.Tables), len(edit))
		}
	})
}

func FuzzLog(f *testing.F) {
	var log bytes.Buffer
	w := record.NewWriter(&log)
	if _, err := w.WriteRecord([]byte("record")); err != nil || w.Close() != nil {
		f.Fatal(err)
	}
	f.Add(log.Bytes(), uint32(0))
	f.Fuzz(func(t *testing.T, data []byte, number uint32) {
		log, size := Log{data, number}, 0
		for r := range log.Records() {
			size += len(r)
		}
		if end := log.FindEnd(); size > len(data) || end.Intact+end.Dropped > len(data) {
			t.Errorf("%d bytes have records of %d bytes and the end %+v", len(data), size, end)
		}
	})
}
