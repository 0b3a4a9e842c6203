package disk

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
)

// closeWithCheckpoint writes some records, saves data and closes the store. It returns a copy of
// the store.
func closeWithCheckpoint(t *testing.T, e *Engine, data string) *killedStore {
	t.Helper()
	if err := newTestClient(t, e).setValues(data, 10, 100); err != nil {
		t.Fatal(err)
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := e.SaveCheckpoint([]byte(data)); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	return copyStore(t, e.cfg)
}

func TestCheckpointIsUsedOnlyIfTheStoreIsUnchanged(t *testing.T) {
	cfg := testConfig(nil)
	cfg.Dir = fastTempDir(t)
	saved := closeWithCheckpoint(t, mustOpen(t, cfg), "saved")
	putFileBack := func(k *killedStore) {
		if err := os.WriteFile(filepath.Join(k.cfg.Dir, layout.CheckpointFile), []byte("saved"), 0o600); err != nil {
			k.t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, want string
		change     func(t *testing.T, k *killedStore)
	}{
		{"unchanged", "saved", func(*testing.T, *killedStore) {}},
		{"crash after it was taken", "", func(t *testing.T, k *killedStore) {
			e := mustOpen(t, k.cfg)
			if _, err := e.TakeCheckpoint(); err != nil {
				t.Fatal(err)
			}
			*k = *killStore(t, e)
		}},
		{"an earlier release ran", "", func(t *testing.T, k *killedStore) {
			e := mustOpen(t, k.cfg)
			if err := e.SetGeneration(e.Generation() + 1); err != nil {
				t.Fatal(err)
			}
			mustClose(t, e)
		}},
		{"file of another shutdown", "", func(t *testing.T, k *killedStore) {
			*k = *closeWithCheckpoint(t, mustOpen(t, k.cfg), "later")
			putFileBack(k)
		}},
		{"file in a new store", "", func(t *testing.T, k *killedStore) {
			k.cfg.Dir = fastTempDir(t)
			mustClose(t, mustOpen(t, k.cfg))
			putFileBack(k)
		}},
		{"torn file", "", func(_ *testing.T, k *killedStore) {
			k.editFile(layout.CheckpointFile, func(b []byte) []byte { return b[:3] })
		}},
		{"truncated WAL", "", func(_ *testing.T, k *killedStore) {
			k.editFile("*.log", func(b []byte) []byte { return b[:0] })
		}},
		{"dropped tail of the manifest", "", func(_ *testing.T, k *killedStore) {
			k.editFile("MANIFEST-*", flipBit(-1, 10))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			k := copyStore(t, saved.cfg)
			c.change(t, k)
			e := mustOpen(t, k.cfg)
			defer mustClose(t, e)
			if got, err := e.TakeCheckpoint(); string(got) != c.want {
				t.Errorf("got %q and error %v, want %q", got, err, c.want)
			}
			if files := k.globFiles(layout.CheckpointFile); len(files) > 0 {
				t.Errorf("%v still exists", files)
			}
		})
	}
}

// Restored Merkle trees would hide the lost records from repair.
func TestMissingBlobFileDiscardsCheckpoint(t *testing.T) {
	e := mustOpen(t, nodeConfig(newTinyStore(t).replaceMatching(".blob", nil).mount(t), 1))
	defer mustClose(t, e)
	if got, err := e.TakeCheckpoint(); got != nil || err != nil {
		t.Errorf("got %q and error %v, want no checkpoint", got, err)
	}
	if err := e.SaveCheckpoint([]byte("saved")); err == nil {
		t.Error("a checkpoint was saved")
	}
}

// A checkpoint is durable once it is saved. If it cannot be saved, the previous one is removed.
func TestCheckpointIsSavedOnlyByHealthyStore(t *testing.T) {
	s := openSmallStore(t)
	for name, setFault := range map[string]func(bool){
		"full":    s.space.full.Store,
		"corrupt": func(on bool) { s.health.corruptRecords.Store(map[bool]int64{true: 1}[on]) },
	} {
		check(t, s.SaveCheckpoint([]byte("saved")))
		synced := layout.Directory{FS: s.files.CrashClone(vfs.CrashCloneCfg{}), Path: s.cfg.Dir}
		if got, err := synced.ReadFile(layout.CheckpointFile); string(got) != "saved" {
			t.Errorf("after a power failure, the checkpoint is %q: %v", got, err)
		}
		setFault(true)
		if err := s.SaveCheckpoint([]byte("later")); err == nil || hasFile(s.dir, layout.CheckpointFile) {
			t.Errorf("%s: got %v, and the file exists: %t", name, err, hasFile(s.dir, layout.CheckpointFile))
		}
		setFault(false)
	}
}
