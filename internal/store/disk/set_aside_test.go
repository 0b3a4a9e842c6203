package disk

import (
	"bytes"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store/disk/salvage"
)

func TestSetAsideKeepsFilesAcrossCrash(t *testing.T) {
	h := newStoreHistory(t, true)
	setAside := func(fsys vfs.FS) {
		_, err := salvage.SetAside(nodeConfig(fsys, 1).Files())
		check(t, err)
	}
	for _, mem := range recordCrashes(h.files.mount(t), faultStride(2), setAside) {
		if _, err := salvage.Inspect(nodeConfig(mem, 1).Files()); !salvage.IsDamage(err) {
			h.expectComplete(t, nodeConfig(mem, 1))
			continue
		}
		setAside(mem)
		mustClose(t, mustOpen(t, nodeConfig(mem, 0)))
		kept, err := salvage.ListSetAside(nodeConfig(mem, 0).Files())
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
	own, other := newTinyStore(t), newTinyStore(t)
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
		"set aside":      {own.replaceMatching("damaged-", fileSet{"data/store/damaged-1/000001.sst": nil}), true},
		"moving aside":   {own.replaceMatching("damaged-", fileSet{"data/store/damaged-new/": nil}), false},
		"no files":       {nil, false},
	} {
		if got, err := salvage.IsLastUsed(nodeConfig(c.files.mount(t), 1).Files()); got != c.want || err != nil {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}

// After a crash, salvage.SetAside finishes its work. It never mixes the files of two stores.
func TestSetAsideResumes(t *testing.T) {
	for _, c := range []struct {
		before, after []string
		want          string
	}{
		{nil, nil, ""},
		{[]string{"damaged-new/1.sst"}, []string{"damaged-1/1.sst"}, "damaged-1"},
		{[]string{"damaged-new/1.sst", "2.sst"}, []string{"damaged-1/1.sst", "damaged-1/2.sst"}, "damaged-1"},
		{[]string{"damaged-new/1.sst", "1.sst"}, []string{"damaged-1/1.sst", "damaged-2/1.sst"}, "damaged-2"},
	} {
		files := fileSet{}
		for _, name := range c.before {
			files["data/store/"+name] = nil
		}
		mem := files.mount(t)
		got, err := salvage.SetAside(nodeConfig(mem, 0).Files())
		after := syncedFiles(t, mem).pathsWithSuffix(".sst")
		isAt := func(path, name string) bool { return path == "data/store/"+name }
		if strings.TrimPrefix(got, "data/store/") != c.want || err != nil || !slices.EqualFunc(after, c.after, isAt) {
			t.Errorf("%v: got %q, %v and the files %v", c.before, got, err, after)
		}
	}
}

// A power failure may keep any of the unsynced changes of a directory. The manifest markers must therefore be durably
// gone before any other file is, and the synced file goes last.
func TestStoreIsRemovedInOrder(t *testing.T) {
	const marker = "marker.manifest.000001.MANIFEST-000001"
	files := fileSet{"data/synced": nil}
	for _, dir := range []string{"data/store/", "data/store/salvage.built/"} {
		files[dir+marker], files[dir+"000001.sst"] = nil, nil
	}
	for name, remove := range map[string]func(Config) error{
		"Discard":  discard,
		"SetAside": func(cfg Config) error { _, err := salvage.SetAside(cfg.Files()); return err },
	} {
		mem := files.mount(t)
		check(t, remove(nodeConfig(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			synced := syncedFiles(t, mem)
			has := func(path string) bool { _, ok := synced["data/store/"+path]; return ok }
			hasMarker := has(marker) || (name == "Discard" && has("salvage.built/"+marker))
			isRemoval := op.Kind == errorfs.OpRemove || op.Kind == errorfs.OpRemoveAll || op.Kind == errorfs.OpRename
			if isRemoval && !strings.HasSuffix(op.Path, marker) && hasMarker {
				t.Errorf("%s removes %s before the markers", name, op.Path)
			}
			if isRemoval && op.Path == "data/synced" && has("000001.sst") {
				t.Errorf("%s removes the synced file before the store", name)
			}
			return nil
		})), 0)))
	}
}
