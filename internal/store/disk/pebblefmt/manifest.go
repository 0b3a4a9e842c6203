package pebblefmt

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/wire"
)

// A version edit of the manifest is a sequence of tags, each followed by its fields. The numbers of the tags are
// Pebble's.

// Manifest is the state after the version edits of a manifest file.
type Manifest struct {
	// MinUnflushedWAL is the number of the first WAL that Pebble replays.
	MinUnflushedWAL uint64
	// LastSeqNum is the last sequence number at the time of the last edit that records one. It may be
	// unflushed.
	LastSeqNum uint64
	// Tables holds the current SSTables by table number.
	Tables map[uint64]Table
	// Blobs holds the current blob files by ID. A rewrite keeps the ID and changes the file.
	Blobs map[uint64]Blob
	// Sizes holds the size of every SSTable and blob file that an edit has added, by file number.
	Sizes map[uint64]int64
}

// Table describes an SSTable. A virtual table is a key range of another table's file.
type Table struct {
	File      uint64
	IsVirtual bool
	Smallest  pebble.InternalKey
	Largest   pebble.InternalKey
	MinSeqNum uint64
	MaxSeqNum uint64
	BlobIDs   []uint64 // Indexed by the references in the table's values
}

// Blob describes a blob file.
type Blob struct{ File uint64 }

// ParseManifest applies the readable edits of a manifest. It returns them even with an error.
// It skips corrupt records without an error. Use Log.FindEnd to detect them.
func ParseManifest(data []byte) (*Manifest, error) {
	m := &Manifest{Tables: map[uint64]Table{}, Blobs: map[uint64]Blob{}, Sizes: map[uint64]int64{}}
	err := io.ErrUnexpectedEOF // The result if there is no readable edit
	for edit := range (Log{Data: data}).Records() {
		if err = m.applyEdit(edit); err != nil {
			break
		}
	}
	// The first edit of a manifest lists all files, and omits LastSeqNum. Pebble writes a second edit at
	// once, which has it. A table above LastSeqNum thus shows that the manifest ends too early.
	for _, t := range m.Tables {
		if t.MaxSeqNum > m.LastSeqNum {
			return m, io.ErrUnexpectedEOF
		}
	}
	return m, err
}

// Mentions reports whether an edit has added a file. A later one may have deleted it.
func (m *Manifest) Mentions(file uint64) bool {
	_, ok := m.Sizes[file]
	return ok
}

// Tags in a version edit.
const (
	tagMinUnflushedWAL = 2
	tagLastSeqNum      = 4
	tagDeletedTable    = 6
	tagNewPlainTable   = 100
	tagNewTable        = 103 // Followed by attributes
	tagNewBackingFile  = 105
	tagNewBlobFile     = 107
	tagDeletedBlobFile = 108

	attributeEnd            = 1
	attributeVirtual        = 66
	attributeBlobReferences = 69
)

// editFields describes the fields that follow each tag: n is a varint and s is a byte string. It
// omits the tags of Pebble features that the store does not use.
var editFields = map[uint64]string{
	1:                  "s", // Comparer
	tagMinUnflushedWAL: "n",
	3:                  "n", // Next file number
	tagLastSeqNum:      "n",
	tagDeletedTable:    "nn", // Level and number
	9:                  "n",  // Previous WAL
	tagNewPlainTable:   "nnnssnn",
	tagNewTable:        "nnnssnn",
	tagNewBackingFile:  "nn", // File number and size
	106:                "n",  // Removed backing file
	tagNewBlobFile:     "nnnnn",
	tagDeletedBlobFile: "nn", // ID and file number
}

func (m *Manifest) applyEdit(edit []byte) error {
	in := wire.NewReader(edit)
	for in.Len() > 0 {
		tag := in.Uvarint()
		fields, ok := editFields[tag]
		if !ok {
			return fmt.Errorf("unknown tag %d", tag)
		}
		// The fields by position. A new table has: level, number, size, smallest and largest key, and
		// lowest and highest sequence number. A new blob file has: ID, file number, size, size of
		// its values, and creation time.
		var n [8]uint64
		var s [8][]byte
		for i, field := range fields {
			if field == 's' {
				s[i] = in.Bytes()
			} else {
				n[i] = in.Uvarint()
			}
		}
		switch tag {
		case tagMinUnflushedWAL:
			m.MinUnflushedWAL = n[0]
		case tagLastSeqNum:
			m.LastSeqNum = n[0]
		case tagDeletedTable:
			delete(m.Tables, n[1])
		case tagNewPlainTable, tagNewTable:
			t := Table{
				File: n[1], Smallest: decodeKey(s[3]), Largest: decodeKey(s[4]), MinSeqNum: n[5], MaxSeqNum: n[6],
			}
			if tag == tagNewTable {
				t.readAttributes(in)
			}
			m.Tables[n[1]] = t
			m.Sizes[n[1]] = int64(n[2])
		case tagNewBackingFile:
			m.Sizes[n[0]] = int64(n[1])
		case tagNewBlobFile:
			m.Blobs[n[0]] = Blob{File: n[1]}
			m.Sizes[n[1]] = int64(n[2])
		case tagDeletedBlobFile:
			if m.Blobs[n[0]].File == n[1] { // After a rewrite, the ID may already belong to the new file
				delete(m.Blobs, n[0])
			}
		}
	}
	if in.Failed() {
		return io.ErrUnexpectedEOF
	}
	return nil
}

// decodeKey splits off the 8-byte trailer, which holds the sequence number and the kind of the key.
func decodeKey(b []byte) pebble.InternalKey {
	n := len(b) - 8
	if n < 0 {
		return pebble.InternalKey{}
	}
	return pebble.InternalKey{
		UserKey: bytes.Clone(b[:n]), Trailer: pebble.InternalKeyTrailer(binary.LittleEndian.Uint64(b[n:])),
	}
}

// readAttributes reads the optional fields of a new table.
func (t *Table) readAttributes(in *wire.Reader) {
	for !in.Failed() {
		switch in.Uvarint() {
		case attributeEnd:
			return
		case attributeVirtual:
			t.File = in.Uvarint()
			t.IsVirtual = true
		case attributeBlobReferences:
			in.Uvarint() // The blob reference depth, which guides Pebble's compactions
			for n := in.Uvarint(); n > 0 && !in.Failed(); n-- {
				t.BlobIDs = append(t.BlobIDs, in.Uvarint())
				in.Uvarint() // Size
			}
		default: // Each of Pebble's other attributes is one byte string
			in.Bytes()
		}
	}
}
