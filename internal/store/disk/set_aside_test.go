package disk

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestSetAsideKeepsFilesAcrossCrash(t *testing.T) {
	h := newStoreHistory(t, true)
	setAside := func(fsys vfs.FS) {
		_, err := SetAside(nodeConfig(fsys, 1))
		check(t, err)
	}
	for _, mem := range recordCrashes(h.files.mount(t), faultStride(2), setAside) {
		if _, err := inspectStore(new(nodeConfig(mem, 1))); !isDamage(err) {
			h.expectComplete(t, nodeConfig(mem, 1))
			continue
		}
		setAside(mem)
		mustClose(t, mustOpen(t, nodeConfig(mem, 0)))
		kept, err := ListSetAside(nodeConfig(mem, 0))
		check(t, err)
		after := readFileSet(t, mem)
		for path, data := range h.files {
			hasFile := func(dir string) bool { return bytes.Equal(data, after[dir+"/"+filepath.Base(path)]) }
			if holdsRecords(path) && !slices.ContainsFunc(kept, hasFile) {
				t.Fatalf("%s is not in %v", path, kept)
			}
		}
	}
}

func TestIsLastUsed(t *testing.T) {
	own, other := newStoreHistory(t, true).files, newStoreHistory(t, true).files
	nested := own.replaceMatching("MANIFEST", nil)
	nested["data/store/old/000001.sst"] = []byte("table")
	for name, c := range map[string]struct {
		files fileSet
		want  bool
	}{
		"lost manifest":  {own.replaceMatching("MANIFEST", nil), true},
		"lost WAL":       {own.replaceMatching(".log", nil), false},
		"another store":  {own.replaceMatching("store/", other), false},
		"a nested store": {nested, false},
	} {
		if got, err := IsLastUsed(nodeConfig(c.files.mount(t), 1)); got != c.want || err != nil {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}
