package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
)

// findMissingBlobFiles returns the blob files that the manifest lists but the directory lacks.
// Pebble checks only the SSTables when it opens, and does not export its manifest parser.
func (e *Engine) findMissingBlobFiles() ([]string, error) {
	desc, err := pebble.Peek(e.cfg.Dir, e.fs)
	if err != nil || !desc.Exists {
		return nil, err
	}
	data, err := e.readFile(desc.ManifestFilename)
	if err != nil {
		return nil, err
	}
	files, err := parseBlobFiles(data)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", desc.ManifestFilename, err)
	}
	names, err := e.fs.List(e.cfg.Dir)
	for _, name := range names {
		delete(files, name)
	}
	return slices.Sorted(maps.Keys(files)), err
}

func blobFileName(number uint64) string { return fmt.Sprintf("%06d.blob", number) }

// parseBlobFiles returns the names of a manifest's current blob files. Like Pebble, it ignores an
// incomplete last record.
func parseBlobFiles(manifest []byte) (map[string]bool, error) {
	files := map[string]bool{}
	records := record.NewReader(bytes.NewReader(manifest), 0)
	var edit bytes.Buffer
	for {
		r, err := records.Next()
		if edit.Reset(); err == nil {
			_, err = edit.ReadFrom(r)
		}
		if errors.Is(err, io.EOF) || record.IsInvalidRecord(err) {
			return files, nil
		}
		if err == nil {
			err = applyVersionEdit(edit.Bytes(), files)
		}
		if err != nil {
			return nil, err
		}
	}
}

// Tags in a version edit, which is one record of the manifest.
const (
	tagNewTable        = 103 // Followed by attributes
	tagNewBlobFile     = 107
	tagDeletedBlobFile = 108

	attributeEnd            = 1
	attributeVirtual        = 66
	attributeBlobReferences = 69
)

// editFields describes the fields that follow each tag: n is a varint and s is a byte string. It
// omits the tags of Pebble features that the store does not use.
var editFields = map[uint64]string{
	1: "s", 2: "n", 3: "n", 4: "n", 6: "nn", 9: "n", 100: "nnnssnn", tagNewTable: "nnnssnn", 105: "nn", 106: "n",
	tagNewBlobFile: "nnnnn", tagDeletedBlobFile: "nn",
}

// applyVersionEdit adds an edit's new blob files to files, and removes its deleted ones.
func applyVersionEdit(edit []byte, files map[string]bool) error {
	d := editDecoder{rest: edit}
	for len(d.rest) > 0 {
		tag := d.readVarint()
		fields, ok := editFields[tag]
		if !ok {
			return fmt.Errorf("unknown tag %d", tag)
		}
		var values [8]uint64
		for i, field := range fields {
			if values[i] = d.readVarint(); field == 's' {
				d.skipBytes(values[i])
			}
		}
		switch tag {
		case tagNewTable:
			d.skipAttributes()
		case tagNewBlobFile:
			files[blobFileName(values[1])] = true
		case tagDeletedBlobFile:
			delete(files, blobFileName(values[1]))
		}
	}
	if d.truncated {
		return io.ErrUnexpectedEOF
	}
	return nil
}

type editDecoder struct {
	rest      []byte
	truncated bool
}

func (d *editDecoder) readVarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		*d = editDecoder{truncated: true}
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *editDecoder) skipBytes(n uint64) {
	if n > uint64(len(d.rest)) {
		*d = editDecoder{truncated: true}
		return
	}
	d.rest = d.rest[n:]
}

func (d *editDecoder) skipAttributes() {
	for !d.truncated {
		switch d.readVarint() {
		case attributeEnd:
			return
		case attributeVirtual:
			d.readVarint()
		case attributeBlobReferences:
			d.readVarint() // Depth
			for n := d.readVarint(); n > 0 && !d.truncated; n-- {
				d.readVarint() // File
				d.readVarint() // Size
			}
		default:
			d.skipBytes(d.readVarint())
		}
	}
}
