package pebblefmt

import "testing"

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
