package pebblefmt

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/record"
)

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
